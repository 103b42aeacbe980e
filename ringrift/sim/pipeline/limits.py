"""Set one field of a command to a limit that its type allows."""

import math
from collections.abc import Iterator
from functools import cache
from typing import Any, Final, cast

import msgspec
from msgspec import inspect
from msgspec.structs import replace

LIMIT_FLOATS: Final = (math.nan, math.inf, -1e308, 1e308, 5e-324, 0.0)
MAX_GENERATED_LENGTH: Final = 999
MAX_GENERATED_ITEMS: Final = 8

_get_type_info = cache(inspect.type_info)


def list_limit_variants[S: msgspec.Struct](value: S) -> list[tuple[str, S]]:
    """Return (description, copy) for each limit value of each field, including nested fields."""
    return list(_vary(value, _get_type_info(type(value)), type(value).__name__))


def _vary(value: Any, kind: inspect.Type, path: str) -> Iterator[tuple[str, Any]]:
    match kind:
        case inspect.Metadata():
            yield from _vary(value, kind.type, path)
        case inspect.UnionType():
            for option in kind.types:
                yield from _vary(value, option, path)
        case inspect.StructType() if type(value) is kind.cls:
            for field in kind.fields:
                for text, new in _vary(getattr(value, field.name), field.type, field.name):
                    yield text, replace(value, **{field.name: new})
        case inspect.VarTupleType() if isinstance(value, tuple) and value:
            items = cast("tuple[Any, ...]", value)
            for text, new in _vary(items[-1], kind.item_type, path):
                yield text, (*items[:-1], new)
            longest = min(kind.max_length or MAX_GENERATED_ITEMS, MAX_GENERATED_ITEMS)
            for length in (kind.min_length or 0, longest):
                yield f"{path} has {length} items", items[:1] * length
        case _:
            for limit in _list_scalar_limits(cast("object", value), kind):
                yield f"{path}={str(limit)[:20]}", limit


def _list_scalar_limits(value: object, kind: inspect.Type) -> tuple[object, ...]:
    match kind:
        case inspect.IntType() if type(value) is int:
            return -(2**63) if kind.ge is None else kind.ge, kind.le or 2**64 - 1
        case inspect.FloatType() if type(value) is float:
            return LIMIT_FLOATS
        case inspect.StrType(pattern=None) if type(value) is str:
            return "", "x" * min(kind.max_length or MAX_GENERATED_LENGTH, MAX_GENERATED_LENGTH)
        case _:
            return ()
