"""The base class of all errors."""

from __future__ import annotations

from typing import Any


class Error(Exception):
    """A request has failed. Each kind of failure has a subclass.

    Attributes:
        kind: The class of the failure, such as `"not_found"`.
        message: What failed, for people.
        hint: What the bot's owner can do about it, or `None`.
    """

    kind = "unknown"

    def __init__(self, message: str, hint: str | None = None) -> None:
        super().__init__(message)
        self.message, self.hint = message, hint

    def __str__(self) -> str:
        return f"{self.message} (hint: {self.hint})" if self.hint else self.message

    @staticmethod
    def from_json(error: dict[str, Any]) -> Error:
        """Returns the exception for an object with `kind`, `message` and `hint`."""
        subclass = next((c for c in Error.__subclasses__() if c.kind == error["kind"]), Error)
        exception = subclass(error["message"], error.get("hint"))
        exception.kind = error["kind"]
        return exception
