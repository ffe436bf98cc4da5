"""Reads the OpenRPC document into a model that is independent of the target language.

Only the JSON Schema constructs that schemars emits for serde types are supported. Any other one is
an error, so that a type never silently becomes "any JSON".
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

Schema = dict[str, Any] | bool
ANNOTATIONS = {"description", "default", "title"}


@dataclass(frozen=True)
class Primitive:
    """`null`, `boolean`, `integer`, `number`, `string`, or `json` for any value."""

    name: str


@dataclass(frozen=True)
class Token:
    value: str


@dataclass(frozen=True)
class Reference:
    name: str


@dataclass(frozen=True)
class Array:
    item: Type


@dataclass(frozen=True)
class Mapping:
    value: Type


@dataclass(frozen=True)
class Union:
    options: tuple[Type, ...]


Type = Primitive | Token | Reference | Array | Mapping | Union
NULL, JSON = Primitive("null"), Primitive("json")


@dataclass
class Field:
    name: str
    type: Type
    doc: str
    is_required: bool


@dataclass
class Struct:
    name: str
    doc: str
    fields: list[Field]
    # The struct whose fields this one has in addition, if it is the variant of a tagged union.
    base: str | None = None


@dataclass
class Alias:
    name: str
    doc: str
    type: Type
    token_docs: dict[str, str] = field(default_factory=dict)


@dataclass
class Method:
    name: str
    doc: str
    params: list[Field]
    result: Type
    event: Type | None


class Model:
    """The methods and named types of a document."""

    def __init__(self, document: dict[str, Any]) -> None:
        self.types: dict[str, Struct | Alias] = {}
        self._schemas = document["components"]["schemas"]
        self.methods = [self._method(method) for method in document["methods"]]
        # The set of types that the bot sends. It always writes all of their fields.
        self.output_types: set[str] = set()
        for method in self.methods:
            self._mark_output(Union((method.result, method.event or NULL)))

    @property
    def error_kinds(self) -> dict[str, str]:
        kinds = self.types["ErrorKind"]
        assert isinstance(kinds, Alias)
        return kinds.token_docs

    def _method(self, method: dict[str, Any]) -> Method:
        name = pascal_case(method["name"])
        params = [
            self._field(name, p["name"], p["schema"], p["required"]) for p in method["params"]
        ]
        result = self._type(method["result"]["schema"], f"{name}Result")
        event = self._type(method["x-event"], f"{name}Item") if "x-event" in method else None
        return Method(method["name"], method["description"], params, result, event)

    def _field(self, owner: str, name: str, schema: Schema, is_required: bool) -> Field:
        return Field(name, self._type(schema, owner + pascal_case(name)), doc(schema), is_required)

    def _type(self, schema: Schema, name: str) -> Type:
        """Converts a schema. If it describes a struct, that is defined as `name`."""
        if isinstance(schema, bool) or schema.keys() <= ANNOTATIONS:
            return JSON
        if "properties" in schema or schema.get("additionalProperties") is False:
            return self._struct(schema, name)
        if target := reference(schema):
            return self._named(target)
        if options := schema.get("oneOf") or schema.get("anyOf"):
            return union(self._type(option, variant_name(option, name)) for option in options)
        if values := tokens(schema):
            return union(map(Token, values))
        if isinstance(schema["type"], list):
            return union(self._type({**schema, "type": kind}, name) for kind in schema["type"])
        if schema["type"] == "array":
            return Array(self._type(schema["items"], name))
        if schema["type"] == "object":
            return Mapping(self._type(schema.get("additionalProperties", True), name))
        return Primitive(schema["type"])

    def _named(self, name: str) -> Type:
        """Defines a named type on first use, after the types that it refers to."""
        if name == "Json":
            return JSON
        if name not in self.types:
            schema = self._schemas[name]
            converted = self._type(schema, name)
            if converted != Reference(name):
                options = schema.get("oneOf", [schema])
                docs = {value: doc(option) for option in options for value in tokens(option)}
                self.types[name] = Alias(name, doc(schema), converted, docs)
        return Reference(name)

    def _struct(self, schema: dict[str, Any], name: str) -> Reference:
        if base := reference(schema):
            self._named(base)
        required, properties = schema.get("required", []), schema.get("properties", {})
        order = [*required, *(key for key in properties if key not in required)]
        fields = [self._field(name, key, properties[key], key in required) for key in order]
        struct = Struct(name, doc(schema), fields, base)
        if self.types.setdefault(name, struct) != struct:
            raise ValueError(f"two types are named {name}")
        return Reference(name)

    def _mark_output(self, root: Type) -> None:
        for name in set(references(root)) - self.output_types:
            self.output_types.add(name)
            match self.types[name]:
                case Alias(type=target):
                    self._mark_output(target)
                case Struct(fields=fields, base=base):
                    parts = [field.type for field in fields]
                    self._mark_output(Union((*parts, Reference(base) if base else NULL)))


def doc(schema: Schema) -> str:
    return "" if isinstance(schema, bool) else str(schema.get("description", ""))


def reference(schema: dict[str, Any]) -> str | None:
    (target,) = schema.get("allOf", [schema])
    return target["$ref"].rpartition("/")[2] if "$ref" in target else None


def tokens(schema: dict[str, Any]) -> list[str]:
    return [schema["const"]] if "const" in schema else schema.get("enum", [])


def variant_name(schema: dict[str, Any], union_name: str) -> str:
    """Names a variant after its tag, such as `PostEvent`, or after its only key."""
    properties = schema.get("properties", {})
    tags = [p["const"] for p in properties.values() if isinstance(p, dict) and "const" in p]
    if tags:
        return pascal_case(tags[0]) + union_name
    return union_name + pascal_case(next(iter(properties), ""))


def union(types: Iterator[Type]) -> Type:
    options = [o for t in types for o in (t.options if isinstance(t, Union) else [t])]
    if JSON in options:
        return JSON
    return options[0] if len(options) == 1 else Union(tuple(options))


def references(root: Type) -> Iterator[str]:
    match root:
        case Reference(name):
            yield name
        case Array(inner) | Mapping(inner):
            yield from references(inner)
        case Union(options):
            for option in options:
                yield from references(option)


def pascal_case(name: str) -> str:
    return "".join(word.capitalize() for word in re.split("[._]", name))
