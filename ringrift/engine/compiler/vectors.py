"""Emit explicit SIMD instructions from numba kernels where auto-vectorization falls short.

A function decorated with `@simd_intrinsic` runs once, while its caller is being compiled, and each
load, arithmetic operation and store emits LLVM IR. Python loops are therefore unrolled, and lists
of vectors become registers. LLVM splits vectors that are too wide for the CPU, so the code is
portable.
"""

import math
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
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
Tile = tuple[tuple[int, ...], ...]
"""A register tile shape: (rows, vectors per row, lanes per vector).

An optional fourth size is the number of tiles across a network's channels. See `tile.fix_width`.

Each size is encoded as a tuple's length, because numba knows tuple lengths at compile time.
"""

CACHE_LINE_FLOATS = 16
_INDEX = ir.IntType(64)
_FLOAT_BYTES = 4
_MAX_EXPONENT = 32.0
_EXP_SQUARINGS = 6
_EXP_DEGREE = 7
_FMA_FLAGS = ("contract",)  # allow fused multiply-add


@dataclass(frozen=True, slots=True)
class Emitter:
    """An LLVM IR builder together with the dimensions of the current `Tile`."""

    build: Any
    rows: int
    vectors: int
    lanes: int
    strips: int = 0

    @property
    def vector_type(self) -> Any:
        """The LLVM type of one SIMD vector."""
        return ir.VectorType(ir.FloatType(), self.lanes)

    @property
    def columns(self) -> range:
        """The offsets of the vectors in a tile row. `stop` is the row's width."""
        return range(0, self.vectors * self.lanes, self.lanes)

    @property
    def width(self) -> int:
        """The number of channels, which the tile must have fixed."""
        assert self.strips, "expected a tile from `fix_width`"
        return self.strips * self.columns.stop

    @property
    def channels(self) -> range:
        """The offsets of the vectors in a row of `width` channels."""
        return range(0, self.width, self.lanes)

    @property
    def zero(self) -> Vector:
        """The vector of zeros."""
        return Vector(self.build, self.vector_type(None))

    def broadcast(self, number: Scalar) -> Vector:
        """Return a vector with `number` in every lane."""
        lane = ir.IntType(32)
        number = self.build.fptrunc(number, ir.FloatType())
        first = self.build.insert_element(self.vector_type(ir.Undefined), number, lane(0))
        order = ir.VectorType(lane, self.lanes)([0] * self.lanes)
        return Vector(self.build, self.build.shuffle_vector(first, first, order))

    def constant(self, number: float) -> Vector:
        """Return a vector with a compile-time constant in every lane."""
        return Vector(self.build, self.vector_type([number] * self.lanes))

    def minimum(self, first: Scalar, second: Scalar) -> Scalar:
        """Return the smaller of two integers."""
        second = _to_index(second)
        return self.build.select(self.build.icmp_signed("<", first, second), first, second)

    def maximum(self, first: Scalar, second: Scalar) -> Scalar:
        """Return the larger of two integers."""
        second = _to_index(second)
        return self.build.select(self.build.icmp_signed(">", first, second), first, second)

    def branch(self, condition: Scalar) -> Iterator[bool]:
        """Yield True and False. The code emitted for each runs if `condition` has that value."""
        with self.build.if_else(condition) as blocks:
            for outcome, block in zip((True, False), blocks, strict=True):
                with block:
                    yield outcome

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
        last = self.build.sub(_to_index(length), _INDEX(step))
        with self.count(length, step) as start:
            yield self.minimum(start, last) if step > 1 else start

    @contextmanager
    def count(self, stop: Scalar, step: Scalar) -> Generator[Scalar]:
        """Emit a runtime loop over `range(0, stop, step)`."""
        limits = _INDEX(0), _to_index(stop), _to_index(step)
        with cgutils.for_range_slice(self.build, *limits) as (start, _):
            yield start


def _to_index(number: Scalar) -> Scalar:
    return _INDEX(number) if isinstance(number, int) else number


@dataclass(frozen=True, slots=True)
class Vector:
    """A SIMD vector of float32 values."""

    build: Any
    value: Any

    def __add__(self, other: Vector) -> Vector:
        return Vector(self.build, self.build.fadd(self.value, other.value, flags=_FMA_FLAGS))

    def __sub__(self, other: Vector) -> Vector:
        return Vector(self.build, self.build.fsub(self.value, other.value, flags=_FMA_FLAGS))

    def __mul__(self, other: Vector | float) -> Vector:
        kind = self.value.type
        factor = other.value if isinstance(other, Vector) else kind([other] * kind.count)
        return Vector(self.build, self.build.fmul(self.value, factor, flags=_FMA_FLAGS))

    def times(self, other: Vector) -> Vector:
        """Multiply and round. Unlike `*`, this is never fused, so every CPU gets the same bits."""
        return Vector(self.build, self.build.fmul(self.value, other.value))

    def __truediv__(self, other: Vector) -> Vector:
        return Vector(self.build, self.build.fdiv(self.value, other.value))

    def clamp_min(self, floor: Vector) -> Vector:
        """Clamp each lane to at least `floor`, preserving NaNs."""
        below = self.build.fcmp_ordered("<", self.value, floor.value)
        return Vector(self.build, self.build.select(below, floor.value, self.value))

    def exp(self) -> Vector:
        """Return the exponential within a relative 1e-5, after clamping to [-32, 32]."""

        def constant(number: float) -> Vector:
            return Vector(self.build, self.value.type([number] * self.value.type.count))

        floor = constant(-_MAX_EXPONENT)
        small = (self.clamp_min(floor) * -1.0).clamp_min(floor) * -(0.5**_EXP_SQUARINGS)
        result = constant(1 / math.factorial(_EXP_DEGREE))
        for power in reversed(range(_EXP_DEGREE)):
            result = result.times(small) + constant(1 / math.factorial(power))
        for _ in range(_EXP_SQUARINGS):
            result = result.times(result)
        return result

    def sum_lanes(self) -> Scalar:
        """Return the sum of the lanes, in whichever order is fastest."""
        number, kind = ir.FloatType(), self.value.type
        signature = ir.FunctionType(number, [number, kind])
        name = f"llvm.vector.reduce.fadd.v{kind.count}f32"
        add = cgutils.get_or_insert_function(self.build.module, signature, name)
        return self.build.call(add, [number(-0.0), self.value], fastmath=("reassoc",))

    def find_differences(self, other: Vector) -> Scalar:
        """Return an integer with a bit for each lane, which is set unless the lanes are equal."""
        differs = self.build.fcmp_unordered("!=", self.value, other.value)
        return self.build.bitcast(differs, ir.IntType(differs.type.count))

    def keep_where_less(self, left: Vector, right: Vector) -> Vector:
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
        self.store(self.load() + more)

    def store(self, vector: Vector) -> None:
        """Replace the sum."""
        self._build.store(vector.value, self._variable)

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

    def __getitem__(self, index: Scalar) -> Array:
        return Array(self.code, self.shifted(index).pointer, self.shape[1:], self.strides[1:])

    def shifted(self, index: Scalar) -> Array:
        """Return a view that starts at `index` on the first axis. `shape` is not adjusted."""
        build = self.code.build
        offset = build.mul(_to_index(index), self.strides[0])
        return replace(self, pointer=build.gep(self.pointer, [offset]))

    def limit(self, length: Scalar) -> Array:
        """Return a view whose first axis has the given length."""
        return replace(self, shape=[_to_index(length), *self.shape[1:]])

    def view(self, *shape: Scalar) -> Array:
        """View contiguous memory in another shape. Constant sizes make addressing cheaper."""
        sizes = [_to_index(size) for size in shape]
        strides = [_INDEX(1)]
        for size in reversed(sizes[1:]):
            strides.insert(0, self.code.build.mul(size, strides[0]))
        return Array(self.code, self.pointer, sizes, strides)

    def fix_width(self) -> Array:
        """View a contiguous array whose last axis has the emitter's `width`."""
        return self.view(*self.shape[:-1], self.code.width)

    def transpose(self) -> Array:
        """Swap the first two axes."""
        shape, strides = ([axes[1], axes[0], *axes[2:]] for axes in (self.shape, self.strides))
        return Array(self.code, self.pointer, shape, strides)

    def row(self) -> list[Vector]:
        """Load the emitter's `width` channels."""
        return [self[channel].vector() for channel in self.code.channels]

    def store_row(self, vectors: Iterable[Vector]) -> None:
        """Store the emitter's `width` channels."""
        for channel, vector in zip(self.code.channels, vectors, strict=True):
            self[channel].store(vector)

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
        build = self.code.build
        build.store(build.fadd(self.scalar(), vector.sum_lanes()), self.pointer)

    def _as_vector(self) -> Any:
        return self.code.build.bitcast(self.pointer, self.code.vector_type.as_pointer())


class Prefetcher:
    """Requests consecutive cache lines of several arrays, a few at a time, for the L2 cache.

    Stepping it inside an arithmetic loop hides the memory latency of the next pass. It may run
    past the end of an array, because a prefetch never faults.
    """

    def __init__(self, code: Emitter, arrays: Sequence[Array], floats_per_step: int) -> None:
        self._build = code.build
        self._floats = floats_per_step
        self._arrays = [array.view(0) for array in arrays]
        self._done = cgutils.alloca_once_value(code.build, _INDEX(0))

    def step(self) -> None:
        """Request the next lines of each array."""
        build, flag, address = self._build, ir.IntType(32), ir.IntType(8).as_pointer()
        kind = ir.FunctionType(ir.VoidType(), [address, flag, flag, flag])
        prefetch = cgutils.get_or_insert_function(build.module, kind, "llvm.prefetch.p0")
        read_data_into_l2 = flag(0), flag(2), flag(1)
        done = build.load(self._done)
        for array in self._arrays:
            for offset in range(0, self._floats, CACHE_LINE_FLOATS):
                pointer = build.bitcast(array.shifted(done)[offset].pointer, address)
                build.call(prefetch, [pointer, *read_data_into_l2])
        build.store(build.add(done, _INDEX(self._floats)), self._done)


def simd_intrinsic(write: Callable[..., None]) -> Callable[..., None]:
    """Wrap `write(emitter, *args)` as an intrinsic that kernels call as `write(tile, *args)`."""
    return _create_intrinsic(write, types.void)


def simd_function(write: Callable[..., Scalar]) -> Callable[..., float]:
    """Like `simd_intrinsic`, for a function that returns a float32."""
    return _create_intrinsic(write, types.float32)


def _create_intrinsic(write: Callable[..., Scalar], result_type: Any) -> Any:
    def resolve_types(_typing: Any, tile: Any, *kinds: Any) -> Any:
        def generate(context: Any, build: Any, _signature: Any, arguments: Any) -> Any:
            code = Emitter(build, *(part.count for part in tile.types))
            values = zip(kinds, cgutils.unpack_tuple(build, arguments[1]), strict=True)
            result = write(code, *(_wrap_argument(context, code, *each) for each in values))
            return context.get_dummy_value() if result is None else result

        return result_type(tile, cast(Any, types).StarArgTuple.from_types(kinds)), generate

    return cast(Any, intrinsic)(resolve_types)


def _wrap_argument(context: Any, code: Emitter, kind: Any, value: Any) -> Array | Scalar:
    if hasattr(kind, "layout") and hasattr(kind, "fields"):  # a NamedTuple: see `by_address`
        fields = (
            (field, context.get_getattr(kind, name)(context, code.build, kind, value, name))
            for name, field in zip(kind.names, kind.fields, strict=True)
        )
        return kind.kind(*(_wrap_argument(context, code, *field) for field in fields))
    if not hasattr(kind, "ndim"):
        return value
    array = context.make_array(kind)(context, code.build, value)
    shape, strides = (
        cgutils.unpack_tuple(code.build, field) for field in (array.shape, array.strides)
    )
    element_strides = [
        code.build.udiv(each, _INDEX(kind.dtype.bitwidth // 8)) for each in strides[:-1]
    ]
    return Array(code, array.data, shape, [*element_strides, _INDEX(1)])
