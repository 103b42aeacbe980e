"""Reduce everything that a job produces to a few answers.

Results are traversed field by field, so a new field is compared without being listed here.
"""

import dataclasses
import hashlib
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, cast

import msgspec
import numpy as np
from numpy.typing import NDArray

from ringrift.train.check.answers import Answer

_UNSTABLE_FIELD: Final = re.compile(r"(.*_)?(path|bytes|seconds|rate|per_s)")
"""These depend on the machine. File sizes do so through compression."""
_SHA256: Final = re.compile(r"\b[0-9a-f]{64}\b")
_PROJECTIONS: Final = 3


def fingerprint(name: str, result: object, tolerance: float) -> Iterator[Answer]:
    """Yield one answer for a result's exact parts, and one for each floating-point field."""
    exact: list[object] = []
    columns: dict[str, list[NDArray[Any]]] = {}
    for field, value in _list_leaves("values", result):
        array = np.asarray(value)
        if array.dtype.kind == "f":
            columns.setdefault(field, []).append(array.reshape(-1))
        else:
            exact.append(array.tolist())
    if exact:
        # Rounding changes a file's hash, but not which fields refer to the same file.
        files: dict[str, str] = {}
        text = _SHA256.sub(lambda it: files.setdefault(it[0], str(len(files))), repr(exact))
        yield Answer(name, hash_parts(text))
    for field, arrays in columns.items():
        yield Answer(f"{name} ({field})", "", _project(np.concatenate(arrays)), tolerance)


def hash_parts(*parts: object) -> str:
    """Return a short digest of values whose `repr` is the same on every platform."""
    return hashlib.sha256(repr(parts).encode()).hexdigest()[:16]


def _list_leaves(field: str, value: object) -> Iterator[tuple[str, object]]:
    if isinstance(value, msgspec.Struct):
        value = msgspec.structs.asdict(value)
    elif dataclasses.is_dataclass(value):
        value = {each.name: getattr(value, each.name) for each in dataclasses.fields(value)}
    if isinstance(value, dict):
        for name, item in cast(Mapping[str, object], value).items():
            if not _UNSTABLE_FIELD.fullmatch(name):
                yield from _list_leaves(name, item)
    elif isinstance(value, list | tuple):
        for item in cast(Sequence[object], value):
            yield from _list_leaves(field, item)
    else:
        yield field, value


def _project(column: NDArray[Any]) -> tuple[float, ...]:
    """Return a vector's norm and pseudorandom projections, which keep its relative error."""
    values = np.nan_to_num(column.astype(np.float64), nan=-1.0)  # NaN marks an unrecorded value.
    if len(values) <= _PROJECTIONS:
        return tuple(values.tolist())
    # Unlike `Generator`, `RandomState` gives the same numbers in every version of NumPy.
    directions = np.random.RandomState(0).uniform(-1, 1, (_PROJECTIONS, len(values)))
    return float(np.linalg.norm(values)), *(directions * values).sum(1).tolist()
