"""JSON text that holds a value exactly. What it cannot hold is refused."""

import dataclasses
import decimal
import json
import keyword
import math
from typing import Any

from .errors import InvalidArgumentError

# The bot accepts values of 64 levels, and a request adds up to four.
MAX_DEPTH = 68
# No program prints a float with more characters, even without an exponent.
MAX_FLOAT_LENGTH = 400

_STRICT = decimal.Context(traps=[decimal.InvalidOperation])


def encode(value: Any) -> bytes:
    """Returns JSON text in UTF-8. A dataclass becomes an object.

    Raises `InvalidArgumentError` for anything else that would not come back as an equal value.
    """
    try:
        text = json.dumps(
            _plain(value, 0), ensure_ascii=False, allow_nan=False, separators=(",", ":")
        )
        return text.encode()
    except (TypeError, ValueError) as error:
        hint = "use only None, bool, int, finite float, str, list, dict with str keys and dataclass"
        raise InvalidArgumentError(f"JSON cannot hold the value: {error}", hint) from error


def _plain(value: Any, depth: int) -> Any:
    if value is None or isinstance(value, str | int | float):
        return value
    if depth == MAX_DEPTH:
        raise ValueError("it contains itself, or has more than 64 levels")
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        value = _members(value)
    if isinstance(value, list):
        return [_plain(item, depth + 1) for item in value]
    if not isinstance(value, dict):
        raise TypeError(f"it contains an object of type {type(value).__name__}")
    for key in value:
        if not isinstance(key, str):
            raise TypeError(f"it contains a key of type {type(key).__name__}")
    return {key: _plain(item, depth + 1) for key, item in value.items()}


def _members(value: Any) -> dict[str, Any]:
    fields = dataclasses.fields(value)
    if type(value).__module__ != f"{__package__}.types":
        return {field.name: getattr(value, field.name) for field in fields}
    return {
        json_name(field): getattr(value, field.name)
        for field in fields
        if getattr(value, field.name) is not None or field.default is not None
    }


def json_name(field: "dataclasses.Field[Any]") -> str:
    """Returns the name in JSON of a field in `interbot.types`."""
    stem = field.name.removesuffix("_")
    return stem if keyword.iskeyword(stem) else field.name


def parse(text: bytes) -> Any:
    """Parses JSON. A number that neither `int` nor `float` can hold becomes a `Decimal`."""
    try:
        return _DECODER.decode(text.decode())
    except ValueError:
        # An integer may have been too long. Calling a function for each one is slow.
        return _LONG_INT_DECODER.decode(text.decode())


def _parse_int(literal: str) -> int | decimal.Decimal:
    try:
        return int(literal)
    except ValueError:
        # It exceeds `sys.get_int_max_str_digits`, so an `int` could not even be printed.
        return decimal.Decimal(literal)


def _parse_float(literal: str) -> Any:
    number = float(literal)
    if repr(number) == literal:
        return number
    try:
        exact = decimal.Decimal(literal, _STRICT)
    except decimal.InvalidOperation:
        return {"$invalid_json": literal}  # Its exponent has more than 18 digits.
    if math.isfinite(number) and len(literal) <= MAX_FLOAT_LENGTH:
        # Other languages print 0.1 as 1e-1, or with a fixed precision as 0.10000000000000001.
        precision = len(exact.as_tuple().digits) - 1
        if exact in (decimal.Decimal(repr(number)), decimal.Decimal(f"{number:.{precision}e}")):
            return number
    return exact


_DECODER = json.JSONDecoder(parse_float=_parse_float)
_LONG_INT_DECODER = json.JSONDecoder(parse_int=_parse_int, parse_float=_parse_float)
