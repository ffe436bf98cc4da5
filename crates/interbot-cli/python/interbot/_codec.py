"""Converts durations, and parsed JSON to the dataclasses in `interbot.types`."""

import dataclasses
import math
import types
import typing
from datetime import timedelta
from typing import Any, Literal, TypeAlias

from ._json import json_name

Duration: TypeAlias = float | timedelta
"""A time span. A number is in seconds."""


def millis(duration: Duration) -> int:
    seconds = duration.total_seconds() if isinstance(duration, timedelta) else duration
    return math.ceil(seconds * 1000)


def optional_millis(duration: Duration | None) -> int | None:
    return None if duration is None else millis(duration)


def decode(hint: Any, value: Any) -> Any:
    """Converts parsed JSON to the type `hint`.

    For the sake of newer bots, unknown fields are ignored, and an unknown variant stays a `dict`.
    """
    origin, arguments = typing.get_origin(hint), typing.get_args(hint)
    if value is None:
        # A flag that is not set can be omitted.
        return False if hint is bool else None
    if origin is list:
        return [decode(arguments[0], item) for item in value]
    if origin is dict:
        return {key: decode(arguments[1], item) for key, item in value.items()}
    if origin in (typing.Union, types.UnionType):
        return decode(next((o for o in arguments if _matches(o, value)), Any), value)
    if isinstance(hint, type) and dataclasses.is_dataclass(hint):
        fields = dataclasses.fields(hint)
        return hint(**{f.name: decode(f.type, value.get(json_name(f))) for f in fields})
    return value


def _matches(hint: Any, value: Any) -> bool:
    """Returns whether `value` is an array or object with the shape of `hint`."""
    if not dataclasses.is_dataclass(hint):
        return typing.get_origin(hint) is type(value)
    return isinstance(value, dict) and all(
        value.get(field.name) == field.default
        if typing.get_origin(field.type) is Literal and isinstance(field.default, str)
        else json_name(field) in value or field.default is None or field.type is bool
        for field in dataclasses.fields(hint)
    )
