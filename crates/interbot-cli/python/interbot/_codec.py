"""Converts durations, and parsed JSON to the dataclasses in `interbot.types`."""

import dataclasses
import functools
import math
import types
import typing
from collections.abc import Callable
from datetime import timedelta
from typing import Any, Literal, TypeAlias

from ._json import json_name

Duration: TypeAlias = float | timedelta
"""A time span. A number is in seconds."""

_Decoder: TypeAlias = Callable[[Any], Any]


def millis(duration: Duration) -> int:
    seconds = duration.total_seconds() if isinstance(duration, timedelta) else duration
    return math.ceil(seconds * 1000)


def optional_millis(duration: Duration | None) -> int | None:
    return None if duration is None else millis(duration)


def decode(hint: Any, value: Any) -> Any:
    """Converts parsed JSON to the type `hint`.

    For the sake of newer bots, unknown fields are ignored, and an unknown variant stays a `dict`.
    """
    return _decoder(hint)(value)


@functools.cache
def _decoder(hint: Any) -> _Decoder:
    """Returns the conversion to `hint`. Inspecting a type takes far longer than converting."""
    origin, arguments = typing.get_origin(hint), typing.get_args(hint)
    if hint is bool:
        # A flag that is not set can be omitted.
        return lambda value: False if value is None else value
    if origin is list:
        decode_item = _decoder(arguments[0])
        return lambda items: None if items is None else list(map(decode_item, items))
    if origin is dict:
        return _dict_decoder(_decoder(arguments[1]))
    if origin in (typing.Union, types.UnionType):
        return _union_decoder(arguments)
    if isinstance(hint, type) and dataclasses.is_dataclass(hint):
        return _dataclass_decoder(hint)
    return _unchanged


def _unchanged(value: Any) -> Any:
    return value


def _dict_decoder(decode_item: _Decoder) -> _Decoder:
    def decode_dict(items: Any) -> Any:
        return None if items is None else {key: decode_item(item) for key, item in items.items()}

    return decode_dict


def _union_decoder(variants: tuple[Any, ...]) -> _Decoder:
    # Only an array or an object can match a variant.
    if all(variant is bool or _decoder(variant) is _unchanged for variant in variants):
        return _unchanged
    return lambda value: decode(next((it for it in variants if _matches(it, value)), Any), value)


def _dataclass_decoder(cls: Any) -> _Decoder:
    hints = typing.get_type_hints(cls)
    fields = [(it.name, json_name(it), _decoder(hints[it.name])) for it in dataclasses.fields(cls)]
    set_field = object.__setattr__

    def decode_object(members: Any) -> Any:
        if members is None:
            return None
        # The constructor of a frozen class is slow, and those in `interbot.types` check nothing.
        instance = object.__new__(cls)
        for name, member, decode_field in fields:
            value = members.get(member)
            set_field(instance, name, value if decode_field is _unchanged else decode_field(value))
        return instance

    return decode_object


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
