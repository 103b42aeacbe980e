"""Describe msgspec structs as the JSON objects that they encode to."""

import re

import msgspec
from msgspec import inspect

from tools.docgen.docstrings import parse_docstring, parse_entries
from tools.docgen.markdown import format_table, join_blocks, link_to_heading


def inspect_struct(cls: type) -> inspect.StructType:
    """Return the fields and encoding options of a struct class."""
    struct = inspect.type_info(cls)
    assert isinstance(struct, inspect.StructType), cls
    return struct


class SchemaRenderer:
    """Renders types, and collects the structs that they refer to so that each is described once."""

    def __init__(self) -> None:
        self._linked: dict[str, type] = {}

    def link(self, cls: type) -> str:
        """Return a link to a struct, and include the struct in `render_linked`."""
        if self._linked.setdefault(cls.__name__, cls) is not cls:
            raise ValueError(f"Two structs are named {cls.__name__}; rename one")
        return link_to_heading(cls.__name__)

    def render_linked(self) -> str:
        """Describe every struct that was linked directly or indirectly, in alphabetical order."""
        sections: dict[str, str] = {}
        while pending := self._linked.keys() - sections.keys():
            sections |= {name: self.render_struct(self._linked[name], name) for name in pending}
        return join_blocks(*(sections[name] for name in sorted(sections)))

    def render_struct(self, cls: type, title: str) -> str:
        """Return a section with the struct's description and fields."""
        struct = inspect_struct(cls)
        description, sections = parse_docstring(cls)
        attributes = parse_entries(sections.get("Attributes", ""))
        is_request = struct.forbid_unknown_fields
        rows = (
            (
                f"`{field.encode_name}`",
                self.format_type(field.type),
                *([_format_default(field)] if is_request else []),
                attributes.get(field.name, ""),
            )
            for field in struct.fields
        )
        header = ("Field", "Type", *(["Default"] if is_request else []), "Description")
        note = "Encoded as an array of these fields, in order." if struct.array_like else ""
        section = join_blocks(f"### `{title}`", description, note, format_table(header, rows))
        return re.sub(r"\bNone\b", "`null`", section)

    def format_type(self, kind: inspect.Type) -> str:
        """Describe a type and its constraints in JSON terms."""
        match kind:
            case inspect.StructType(tag_field="action"):
                return "[action](#actions)"
            case inspect.StructType():
                return self.link(kind.cls)
            case inspect.UnionType():
                return " or ".join(dict.fromkeys(map(self.format_type, kind.types)))
            case inspect.TupleType():
                return f"[{', '.join(map(self.format_type, kind.item_types))}]"
            case inspect.CollectionType():
                size = _format_range(kind.min_length, kind.max_length, " items")
                return f"array{size} of {self._format_element(kind.item_type)}"
            case inspect.DictType():
                return f"map of {self._format_element(kind.value_type)}"
            case _:
                return _format_scalar(kind)

    def _format_element(self, kind: inspect.Type) -> str:
        text = self.format_type(kind)
        return f"({text})" if " or " in text else text


def _format_scalar(kind: inspect.Type) -> str:
    match kind:
        case inspect.LiteralType():
            return " or ".join(map(_format_json, kind.values))
        case inspect.StrType(pattern=str(pattern)):
            return f"string matching `{pattern}`"
        case inspect.StrType():
            return "string" + _format_range(kind.min_length, kind.max_length, " characters")
        case inspect.IntType():
            return "integer" + _format_range(kind.ge, kind.le)
        case inspect.FloatType():
            return "number" + _format_range(kind.ge, kind.le)
        case inspect.BytesType():
            return "base64 string"
        case inspect.BoolType():
            return "boolean"
        case inspect.NoneType():
            return "null"
        case _:
            raise TypeError(f"Unsupported field type: {kind}")


def _format_range(low: float | None, high: float | None, unit: str = "") -> str:
    if high is None:
        return "" if low is None else f" (at least {low:,}{unit})"
    return f" (at most {high:,}{unit})" if low is None else f" ({low:,} to {high:,}{unit})"


def _format_default(field: inspect.Field) -> str:
    if field.required:
        return "required"
    return "optional" if field.default is msgspec.NODEFAULT else _format_json(field.default)


def _format_json(value: object) -> str:
    return f"`{msgspec.json.encode(value).decode()}`"
