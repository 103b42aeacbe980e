"""Passing NamedTuples to kernels by pointer."""

import copy
import gc
import sys
from typing import NamedTuple

import numpy as np
import pytest
from numpy.typing import NDArray

from ringrift.engine.compiler.by_address import pin
from ringrift.engine.compiler.jit import kernel


class Inner(NamedTuple):
    share: float
    marks: NDArray[np.bool_]


class Outer(NamedTuple):
    count: int
    table: NDArray[np.int16]
    inner: Inner
    out: NDArray[np.float64]


@kernel
def _row_weight(inner: Inner, i: int) -> float:
    return inner.share if inner.marks[i] else 0.0


@kernel
def sum_marked_rows(o: Outer) -> int:
    """Write the scaled sum of each marked row to `o.out`."""
    for i in range(o.table.shape[0]):
        row = o.table[i]
        for value in row:
            o.out[i] += value * _row_weight(o.inner, i)
    return o.count + 1


def make_outer(rows: int) -> Outer:
    table = np.arange(rows * 3, dtype=np.int16).reshape(rows, 3)
    return Outer(7, table, Inner(0.5, np.arange(rows) % 2 == 1), np.zeros(rows))


@pytest.mark.extended
@pytest.mark.parametrize("rows", [0, 1, 6])
def test_fields_are_readable_and_arrays_are_modified_in_place(rows: int) -> None:
    argument = make_outer(rows)
    assert sum_marked_rows(argument) == 8
    marked = argument.table.sum(axis=1) * argument.inner.marks / 2
    assert argument.out.tolist() == marked.tolist()


@pytest.mark.extended
@pytest.mark.parametrize("nested", [False, True])
def test_pinned_tuple_works_like_the_plain_tuple(nested: bool) -> None:
    plain, other = make_outer(6), make_outer(6)
    pinned = pin(other._replace(inner=pin(other.inner)) if nested else other)
    del other
    gc.collect()
    assert sum_marked_rows(plain) == 8
    specializations = len(sum_marked_rows.signatures)  # pyright: ignore
    assert sum_marked_rows(pinned) == 8
    assert pinned.out.tolist() == plain.out.tolist()
    assert len(sum_marked_rows.signatures) == specializations  # pyright: ignore


def test_copies_of_a_pinned_tuple_use_their_own_arrays() -> None:
    pinned = pin(make_outer(2))
    for other in (copy.deepcopy(pinned), pinned._replace(out=np.zeros(2))):
        sum_marked_rows(other)
        assert other.out.tolist() == [0, 6]
    assert not pinned.out.any()


def test_narrow_numbers_cannot_be_pinned() -> None:
    with pytest.raises(TypeError, match="float32"):
        pin(Inner(np.float32(1), np.zeros(1, np.bool_)))  # pyright: ignore


def test_calls_do_not_leak_references() -> None:
    argument = make_outer(4)
    sum_marked_rows(argument)
    before = [sys.getrefcount(part) for part in (*argument, *argument.inner)]
    for _ in range(100):
        sum_marked_rows(argument)
    assert [sys.getrefcount(part) for part in (*argument, *argument.inner)] == before


@pytest.mark.extended
def test_different_dtype_compiles_a_new_specialization() -> None:
    argument = make_outer(2)
    wide = argument._replace(table=argument.table.astype(np.int64) << 40)
    assert sum_marked_rows(wide) == 8
    assert argument.out[1] == 0.5 * wide.table[1].sum()


def test_types_that_need_reference_counting_are_rejected() -> None:
    class Pair(NamedTuple):
        both: tuple[NDArray[np.int16], NDArray[np.int16]]

    @kernel
    def first(p: Pair) -> int:
        return p.both[0][0]

    with pytest.raises(TypeError, match="unsupported field type"):
        first(Pair((np.zeros(1, np.int16), np.zeros(1, np.int16))))
    with pytest.raises(TypeError, match="cannot return an array"):

        @kernel
        def table(o: Outer) -> NDArray[np.int16]:
            return o.table


def test_unknown_field_is_named_in_the_error() -> None:
    @kernel
    def read_missing(o: Outer) -> int:
        return o.missing  # pyright: ignore

    with pytest.raises(Exception, match="Unknown attribute 'missing'"):
        read_missing(make_outer(1))
