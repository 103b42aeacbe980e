"""Extract the default, bounds and description of each setting from its type."""

from dataclasses import dataclass
from functools import cache
from typing import get_type_hints

import msgspec
from msgspec import Meta

from ringrift.settings.schema.sections import Section

_OPERATORS = (("gt", ">"), ("ge", "≥"), ("lt", "<"), ("le", "≤"))


@dataclass(frozen=True, slots=True)
class FieldDoc:
    """The documentation of a field. `default` is JSON, and `bounds` is empty if there are none."""

    field: str
    default: str
    bounds: str
    description: str


@cache
def describe_fields(kind: type[Section]) -> tuple[FieldDoc, ...]:
    """Return the documentation of a section's fields, in declaration order."""
    hints = get_type_hints(kind, include_extras=True)
    return tuple(
        FieldDoc(
            field=field.name,
            default=msgspec.json.encode(field.default).decode(),
            bounds=_format_bounds(metas),
            description=next((meta.description for meta in metas if meta.description), ""),
        )
        for field in msgspec.structs.fields(kind)
        for metas in [_get_metadata(hints[field.name])]
    )


def _get_metadata(hint: object) -> list[Meta]:
    return [m for m in getattr(hint, "__metadata__", ()) if isinstance(m, Meta)]


def _format_bounds(metas: list[Meta]) -> str:
    given = ((symbol, getattr(meta, name)) for name, symbol in _OPERATORS for meta in metas)
    return ", ".join(
        f"{symbol} {_format_number(value)}" for symbol, value in given if value is not None
    )


def _format_number(value: float) -> str:
    return f"{int(value):,}" if value == int(value) else f"{value:g}"
