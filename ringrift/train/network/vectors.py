"""Lets a kernel say which vector instructions it is made of, where no compiler would find them.

A function marked `@instructions` runs once, while its caller is compiled: each load, sum and store
in it writes an instruction. So its loops in Python are unrolled, and its lists lie in registers.
LLVM splits vectors that are wider than the processor's, so what is written runs on any.
"""

from collections.abc import Callable, Generator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, cast

import llvmlite.ir
import numba.core.cgutils
import numpy as np
from numba.core import types
from numba.extending import intrinsic
from numpy.typing import NDArray

# Neither has types.
ir, cgutils = cast(Any, llvmlite.ir), cast(Any, numba.core.cgutils)

Floats = NDArray[np.float32]
Integers = NDArray[np.int64]
Scalar = Any
"""An integer or a float that is known only when the kernel runs."""
Tile = tuple[tuple[int, ...], tuple[int, ...], tuple[int, ...]]
"""What fits into the registers: as many numbers as there are rows, vectors in a row, and floats in
a vector. Only the three lengths count: they are what the compiler knows of a tuple."""

_BYTES = 4
_FUSE = ("contract",)  # a product and a sum may become one instruction


@dataclass(frozen=True, slots=True)
class Emitter:
    """The instructions being written, and the size of their `Tile`."""

    build: Any
    rows: int
    vectors: int
    lanes: int

    @property
    def vector_type(self) -> Any:
        """LLVM's type of a vector."""
        return ir.VectorType(ir.FloatType(), self.lanes)

    @property
    def columns(self) -> range:
        """Where the vectors of a row begin; `stop` is its width."""
        return range(0, self.vectors * self.lanes, self.lanes)

    @property
    def zero(self) -> "Vector":
        """The vector of zeros."""
        return Vector(self.build, self.vector_type(None))

    def broadcast(self, number: Scalar) -> "Vector":
        """The vector that has this float in every lane."""
        lane = ir.IntType(32)
        number = self.build.fptrunc(number, ir.FloatType())
        first = self.build.insert_element(self.vector_type(ir.Undefined), number, lane(0))
        order = ir.VectorType(lane, self.lanes)([0] * self.lanes)
        return Vector(self.build, self.build.shuffle_vector(first, first, order))

    @contextmanager
    def loop(self, length: Scalar, step: int = 1) -> Generator[Scalar]:
        """Repeat the instructions within for each part of `step` in `length`, given its start.

        The last part overlaps the one before rather than reach beyond; so one part must fit.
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
    """Floats in a register."""

    build: Any
    value: Any

    def __add__(self, other: "Vector") -> "Vector":
        return Vector(self.build, self.build.fadd(self.value, other.value, flags=_FUSE))

    def __sub__(self, other: "Vector") -> "Vector":
        return Vector(self.build, self.build.fsub(self.value, other.value, flags=_FUSE))

    def __mul__(self, other: "Vector | float") -> "Vector":
        kind = self.value.type
        factor = other.value if isinstance(other, Vector) else kind([other] * kind.count)
        return Vector(self.build, self.build.fmul(self.value, factor, flags=_FUSE))

    def clamp_min(self, floor: "Vector") -> "Vector":
        """The larger one in each lane; what is not a number stays so."""
        below = self.build.fcmp_ordered("<", self.value, floor.value)
        return Vector(self.build, self.build.select(below, floor.value, self.value))


class Accumulator:
    """A vector that grows from one round of a loop to the next; LLVM keeps it in a register."""

    def __init__(self, first: Vector) -> None:
        self._build = first.build
        self._variable = cgutils.alloca_once_value(first.build, first.value)

    def add(self, more: Vector) -> None:
        """Add to it."""
        self._build.store((self.load() + more).value, self._variable)

    def load(self) -> Vector:
        """What it is now."""
        return Vector(self._build, self._build.load(self._variable))


@dataclass(frozen=True, slots=True)
class Array:
    """An argument whose last axis is contiguous, or a part of it. No index is checked."""

    code: Emitter
    pointer: Any
    shape: list[Scalar]
    strides: list[Scalar]

    def __getitem__(self, index: Scalar) -> "Array":
        return Array(self.code, self.shifted(index).pointer, self.shape[1:], self.strides[1:])

    def shifted(self, index: Scalar) -> "Array":
        """The same with `index` of its first axis as 0; `shape` still counts what lies before."""
        build = self.code.build
        index = ir.IntType(64)(index) if isinstance(index, int) else index
        pointer = build.gep(self.pointer, [build.mul(index, self.strides[0])], inbounds=True)
        return Array(self.code, pointer, self.shape, self.strides)

    def scalar(self) -> Scalar:
        """Load its first number."""
        return self.code.build.load(self.pointer)

    def vector(self) -> Vector:
        """Load its first floats."""
        return Vector(self.code.build, self.code.build.load(self._as_vector(), align=_BYTES))

    def store(self, vector: Vector) -> None:
        """Write over its first floats."""
        self.code.build.store(vector.value, self._as_vector(), align=_BYTES)

    def add_lanes(self, vector: Vector) -> None:
        """Add all floats of a vector to its first number."""
        build, number = self.code.build, ir.FloatType()
        kind = ir.FunctionType(number, [number, self.code.vector_type])
        name = f"llvm.vector.reduce.fadd.v{self.code.lanes}f32"
        add = cgutils.get_or_insert_function(build.module, kind, name)
        total = build.call(add, [self.scalar(), vector.value], fastmath=("reassoc",))
        build.store(total, self.pointer)

    def _as_vector(self) -> Any:
        return self.code.build.bitcast(self.pointer, self.code.vector_type.as_pointer())


def simd_intrinsic(write: Callable[..., None]) -> Callable[..., None]:
    """Make of `write(code, *arguments)` what kernels call as `write(tile, *arguments)`."""

    def typed(_typing: Any, tile: Any, *kinds: Any) -> Any:
        def generate(context: Any, build: Any, _signature: Any, given: Any) -> Any:
            code = Emitter(build, *(part.count for part in tile.types))
            values = zip(kinds, cgutils.unpack_tuple(build, given[1]), strict=True)
            write(code, *(_argument(context, code, kind, value) for kind, value in values))
            return context.get_dummy_value()

        return types.void(tile, cast(Any, types).StarArgTuple.from_types(kinds)), generate

    return cast(Any, intrinsic)(typed)


def _argument(context: Any, code: Emitter, kind: Any, value: Any) -> Array | Scalar:
    if not hasattr(kind, "ndim"):
        return value
    array, index = context.make_array(kind)(context, code.build, value), ir.IntType(64)
    shape, strides = (cgutils.unpack_tuple(code.build, it) for it in (array.shape, array.strides))
    numbers = [code.build.udiv(each, index(kind.dtype.bitwidth // 8)) for each in strides[:-1]]
    return Array(code, array.data, shape, [*numbers, index(1)])
