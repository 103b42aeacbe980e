"""Emit explicit SIMD instructions from numba kernels where auto-vectorization falls short.

A function decorated with `@simd_intrinsic` runs once, while its caller is being compiled, and each
load, arithmetic operation and store emits LLVM IR. Python loops are therefore unrolled, and lists
of vectors become registers. LLVM splits vectors that are too wide for the CPU, so the code is
portable.
"""

from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, cast

import llvmlite.ir
import numba.core.cgutils
import numpy as np
from numba.core import types
from numba.extending import intrinsic
from numpy.typing import NDArray

# These modules have no type stubs.
ir, cgutils = cast(Any, llvmlite.ir), cast(Any, numba.core.cgutils)

Floats = NDArray[np.float32]
Integers = NDArray[np.int64]
Scalar = Any
"""An integer or a float that is known only when the kernel runs."""
Tile = tuple[tuple[int, ...], tuple[int, ...], tuple[int, ...]]
"""A register tile shape: (rows, vectors per row, lanes per vector).

Each size is encoded as a tuple's length, because numba knows tuple lengths at compile time.
"""

_FLOAT_BYTES = 4
_FMA_FLAGS = ("contract",)  # allow fused multiply-add


@dataclass(frozen=True, slots=True)
class Emitter:
    """An LLVM IR builder together with the dimensions of the current `Tile`."""

    build: Any
    rows: int
    vectors: int
    lanes: int

    @property
    def vector_type(self) -> Any:
        """The LLVM type of one SIMD vector."""
        return ir.VectorType(ir.FloatType(), self.lanes)

    @property
    def columns(self) -> range:
        """The offsets of the vectors in a tile row. `stop` is the row's width."""
        return range(0, self.vectors * self.lanes, self.lanes)

    @property
    def zero(self) -> "Vector":
        """The vector of zeros."""
        return Vector(self.build, self.vector_type(None))

    def broadcast(self, number: Scalar) -> "Vector":
        """Return a vector with `number` in every lane."""
        lane = ir.IntType(32)
        number = self.build.fptrunc(number, ir.FloatType())
        first = self.build.insert_element(self.vector_type(ir.Undefined), number, lane(0))
        order = ir.VectorType(lane, self.lanes)([0] * self.lanes)
        return Vector(self.build, self.build.shuffle_vector(first, first, order))

    def switch(self, number: Scalar, cases: Iterable[int]) -> Iterator[int]:
        """Yield each case. The code emitted for a case runs only if `number` equals it."""
        for case in cases:
            with self.build.if_then(self.build.icmp_signed("==", number, number.type(case))):
                yield case

    @contextmanager
    def loop(self, length: Scalar, step: int = 1) -> Generator[Scalar]:
        """Emit a runtime loop over chunks of size `step` and yield the chunk's start index.

        The last chunk overlaps the previous one to stay in bounds, so `length` must be >= `step`.
        """
        build, index = self.build, length.type
        last = build.sub(length, index(step))
        with cgutils.for_range_slice(build, index(0), length, index(step)) as (start, _):
            yield (
                build.select(build.icmp_signed(">", start, last), last, start)
                if step > 1
                else start
            )


@dataclass(frozen=True, slots=True)
class Vector:
    """A SIMD vector of float32 values."""

    build: Any
    value: Any

    def __add__(self, other: "Vector") -> "Vector":
        return Vector(self.build, self.build.fadd(self.value, other.value, flags=_FMA_FLAGS))

    def __sub__(self, other: "Vector") -> "Vector":
        return Vector(self.build, self.build.fsub(self.value, other.value, flags=_FMA_FLAGS))

    def __mul__(self, other: "Vector | float") -> "Vector":
        kind = self.value.type
        factor = other.value if isinstance(other, Vector) else kind([other] * kind.count)
        return Vector(self.build, self.build.fmul(self.value, factor, flags=_FMA_FLAGS))

    def clamp_min(self, floor: "Vector") -> "Vector":
        """Clamp each lane to at least `floor`, preserving NaNs."""
        below = self.build.fcmp_ordered("<", self.value, floor.value)
        return Vector(self.build, self.build.select(below, floor.value, self.value))

    def keep_where_less(self, left: "Vector", right: "Vector") -> "Vector":
        """Keep the lanes where `left < right`, and set the others to 0."""
        less = self.build.fcmp_ordered("<", left.value, right.value)
        return Vector(self.build, self.build.select(less, self.value, self.value.type(None)))


class Accumulator:
    """A vector sum carried across loop iterations, which LLVM keeps in a register."""

    def __init__(self, first: Vector) -> None:
        self._build = first.build
        self._variable = cgutils.alloca_once_value(first.build, first.value)

    def add(self, more: Vector) -> None:
        """Add a vector to the sum."""
        self._build.store((self.load() + more).value, self._variable)

    def load(self) -> Vector:
        """Return the current sum."""
        return Vector(self._build, self._build.load(self._variable))


@dataclass(frozen=True, slots=True)
class Array:
    """A view of an array argument whose last axis is contiguous. Indices are not bounds-checked."""

    code: Emitter
    pointer: Any
    shape: list[Scalar]
    strides: list[Scalar]

    def __getitem__(self, index: Scalar) -> "Array":
        return Array(self.code, self.shifted(index).pointer, self.shape[1:], self.strides[1:])

    def shifted(self, index: Scalar) -> "Array":
        """Return a view that starts at `index` on the first axis. `shape` is not adjusted."""
        build = self.code.build
        index = ir.IntType(64)(index) if isinstance(index, int) else index
        pointer = build.gep(self.pointer, [build.mul(index, self.strides[0])], inbounds=True)
        return Array(self.code, pointer, self.shape, self.strides)

    def scalar(self) -> Scalar:
        """Load the first element."""
        return self.code.build.load(self.pointer)

    def vector(self) -> Vector:
        """Load one vector from the start of the view."""
        return Vector(self.code.build, self.code.build.load(self._as_vector(), align=_FLOAT_BYTES))

    def store(self, vector: Vector) -> None:
        """Store one vector at the start of the view."""
        self.code.build.store(vector.value, self._as_vector(), align=_FLOAT_BYTES)

    def add_lanes(self, vector: Vector) -> None:
        """Add the horizontal sum of `vector` to the first element."""
        build, number = self.code.build, ir.FloatType()
        kind = ir.FunctionType(number, [number, self.code.vector_type])
        name = f"llvm.vector.reduce.fadd.v{self.code.lanes}f32"
        add = cgutils.get_or_insert_function(build.module, kind, name)
        total = build.call(add, [self.scalar(), vector.value], fastmath=("reassoc",))
        build.store(total, self.pointer)

    def _as_vector(self) -> Any:
        return self.code.build.bitcast(self.pointer, self.code.vector_type.as_pointer())


def simd_intrinsic(write: Callable[..., None]) -> Callable[..., None]:
    """Wrap `write(emitter, *args)` as an intrinsic that kernels call as `write(tile, *args)`."""

    def resolve_types(_typing: Any, tile: Any, *kinds: Any) -> Any:
        def generate(context: Any, build: Any, _signature: Any, arguments: Any) -> Any:
            code = Emitter(build, *(part.count for part in tile.types))
            values = zip(kinds, cgutils.unpack_tuple(build, arguments[1]), strict=True)
            write(code, *(_wrap_argument(context, code, kind, value) for kind, value in values))
            return context.get_dummy_value()

        return types.void(tile, cast(Any, types).StarArgTuple.from_types(kinds)), generate

    return cast(Any, intrinsic)(resolve_types)


def _wrap_argument(context: Any, code: Emitter, kind: Any, value: Any) -> Array | Scalar:
    if not hasattr(kind, "ndim"):
        return value
    array, index = context.make_array(kind)(context, code.build, value), ir.IntType(64)
    shape, strides = (
        cgutils.unpack_tuple(code.build, field) for field in (array.shape, array.strides)
    )
    element_strides = [
        code.build.udiv(each, index(kind.dtype.bitwidth // 8)) for each in strides[:-1]
    ]
    return Array(code, array.data, shape, [*element_strides, index(1)])
