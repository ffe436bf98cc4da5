"""Converts between JSON and the dataclasses in `interbot.types`."""

import dataclasses
import json
import keyword
import math
import types
import typing
from datetime import timedelta
from typing import Any, Literal, TypeAlias

from .errors import InvalidArgumentError

Duration: TypeAlias = float | timedelta
"""A time span. A number is in seconds."""


def millis(duration: Duration) -> int:
    seconds = duration.total_seconds() if isinstance(duration, timedelta) else duration
    return math.ceil(seconds * 1000)


def optional_millis(duration: Duration | None) -> int | None:
    return None if duration is None else millis(duration)


def encode(value: Any) -> bytes:
    """Returns JSON text in UTF-8. A dataclass becomes an object."""
    try:
        text = json.dumps(
            value, default=_to_object, ensure_ascii=False, allow_nan=False, separators=(",", ":")
        )
        return text.encode()
    except (TypeError, ValueError, RecursionError) as error:
        raise InvalidArgumentError(f"cannot encode the value as JSON: {error}") from error


def _to_object(value: Any) -> dict[str, Any]:
    if not dataclasses.is_dataclass(value):
        raise TypeError(f"{type(value).__name__} has no JSON form")
    members = {_json_name(f): getattr(value, f.name) for f in dataclasses.fields(value)}
    if type(value).__module__ == f"{__package__}.types":
        omitted = {_json_name(f) for f in dataclasses.fields(value) if f.default is None}
        return {k: v for k, v in members.items() if v is not None or k not in omitted}
    return members


def _json_name(field: "dataclasses.Field[Any]") -> str:
    stem = field.name.removesuffix("_")
    return stem if keyword.iskeyword(stem) else field.name


def decode(hint: Any, value: Any) -> Any:
    """Converts parsed JSON to the type `hint`.

    For the sake of newer bots, unknown fields are ignored, and an unknown variant stays a `dict`.
    """
    origin, arguments = typing.get_origin(hint), typing.get_args(hint)
    if value is None:
        return None
    if origin is list:
        return [decode(arguments[0], item) for item in value]
    if origin is dict:
        return {key: decode(arguments[1], item) for key, item in value.items()}
    if origin in (typing.Union, types.UnionType):
        return decode(next((o for o in arguments if _matches(o, value)), Any), value)
    if isinstance(hint, type) and dataclasses.is_dataclass(hint):
        fields = dataclasses.fields(hint)
        return hint(**{f.name: decode(f.type, value.get(_json_name(f))) for f in fields})
    return value


def _matches(hint: Any, value: Any) -> bool:
    """Returns whether `value` is an array or object with the shape of `hint`."""
    if not dataclasses.is_dataclass(hint):
        return typing.get_origin(hint) is type(value)
    return isinstance(value, dict) and all(
        value.get(field.name) == field.default
        if typing.get_origin(field.type) is Literal and isinstance(field.default, str)
        else _json_name(field) in value or field.default is None
        for field in dataclasses.fields(hint)
    )
