"""Generates the reference in RPC.md, which follows the hand-written part of that page."""

import textwrap

from model import (
    Alias,
    Array,
    Field,
    Mapping,
    Method,
    Model,
    Primitive,
    Reference,
    Struct,
    Token,
    Type,
    Union,
)

MARKER = "<!-- codegen/generate.py generates the rest of this page from openrpc.json. -->\n"


def page(model: Model, current: str) -> str:
    text = "\n## Methods\n\n| method | purpose |\n| --- | --- |\n"
    for method in model.methods:
        summary = method.doc.split("\n")[0].split(". ")[0].rstrip(".")
        text += f"| [`{method.name}`](#method-{method.name.replace('.', '')}) | {summary} |\n"
    text += "".join(map(method_section, model.methods)) + "\n## Types\n"
    # The variants of a union are described in the union's section.
    variants = {name: variants_of(model, name) for name in model.types}
    inlined = {struct.name for structs in variants.values() for struct in structs}
    for name in sorted(model.types.keys() - inlined):
        text += type_section(model.types[name], variants[name])
    return current[: current.index(MARKER)] + MARKER + "\n".join(map(wrap, text.split("\n")))


def wrap(line: str) -> str:
    if line.startswith("|"):
        return line
    return textwrap.fill(line, 100, break_long_words=False, break_on_hyphens=False)


def variants_of(model: Model, name: str) -> list[Struct]:
    match model.types[name]:
        case Alias(type=Union(options)):
            named = (model.types[o.name] for o in options if isinstance(o, Reference))
            return [struct for struct in named if isinstance(struct, Struct)]
    return []


def describe(target: Type) -> str:
    match target:
        case Primitive(name):
            return "any JSON" if name == "json" else name
        case Token(value):
            return f'`"{value}"`'
        case Reference(name):
            return f"[{name}](#{name.lower()})"
        case Array(item):
            return f"array of {describe(item)}"
        case Mapping(value):
            return f"object of {describe(value)}"
        case Union(options):
            return " or ".join(map(describe, options))


def table(rows: list[list[str]], *heading: str) -> str:
    lines = [list(heading), ["---"] * len(heading), *rows]
    cells = ([cell.replace("\n\n", " ").replace("|", "\\|") for cell in row] for row in lines)
    return "\n" + "".join(f"| {' | '.join(row)} |\n" for row in cells) if rows else ""


def field_table(fields: list[Field], kind: str) -> str:
    mark = " (optional)" if kind == "parameter" else ""
    rows = [[f"`{f.name}`{'' if f.is_required else mark}", describe(f.type), f.doc] for f in fields]
    return table(rows, kind, "type", "description")


def method_section(method: Method) -> str:
    text = f"\n### Method `{method.name}`\n\n{method.doc}\n"
    text += field_table(method.params, "parameter") + f"\nResult: {describe(method.result)}."
    return text + (
        f" Opens a subscription to {describe(method.event)}.\n" if method.event else "\n"
    )


def type_section(definition: Struct | Alias, variants: list[Struct]) -> str:
    text = f"\n### {definition.name}\n\n{definition.doc}\n"
    if isinstance(definition, Struct):
        return text + field_table(definition.fields, "field")
    if not definition.token_docs and not variants:
        return text + f"\nIts type is {describe(definition.type)}.\n"
    rows = [[f'`"{value}"`', doc] for value, doc in definition.token_docs.items()]
    text += table(rows, "value", "description")
    for variant in variants:
        tags = [f for f in variant.fields if isinstance(f.type, Token)]
        title = f"`{tags[0].name}`: {describe(tags[0].type)}" if tags else "An object"
        base = f" It has the fields of {describe(Reference(variant.base))}." if variant.base else ""
        text += f"\n**{title}.** {variant.doc}{base}\n"
        text += field_table([f for f in variant.fields if f not in tags], "field")
    return text
