"""Sets of cells for numba kernels, on boards of any size.

A board of at most 64 cells uses one int64, with a bit per cell. A larger board uses a *wide*
bitboard: a SIMD vector with one 32-bit lane per row. Both support `&`, `|`, `^`, `~`, `==`, `!=`,
truth testing and the functions below, so numba specializes the same kernel source for either type.

A *square* is a cell's bit index. Squares are ordered like cells, but wide bitboards have gaps.
"""

import operator
from collections.abc import Callable
from typing import Any, cast

import llvmlite.ir
import numba.core.cgutils
import numba.core.types
import numba.core.typing.templates
import numba.extending
import numpy as np
from numpy.typing import NDArray

from ringrift.engine.compiler.jit import int64
from ringrift.engine.compiler.vectors import Integers
from ringrift.engine.state import Tables

# These modules have no type stubs.
ir, cgutils = cast(Any, llvmlite.ir), cast(Any, numba.core.cgutils)
types, extending = cast(Any, numba.core.types), cast(Any, numba.extending)
templates = cast(Any, numba.core.typing.templates)

Bitboard = int
"""A set of squares. Wide bitboards exist only inside kernels."""
Bitboards = NDArray[Any]
"""An array of bitboards, from `new_bitboards`."""

MAX_NARROW_CELLS = 64
SIDES, CORNERS = int64(0), int64(1)
"""Adjacencies: cells that share a side, or the eight surrounding cells of the plane grid."""

_ROWS = _ROW_BITS = 32
_WIDE_DTYPE = np.dtype([("rows", np.uint32, _ROWS)])
_HASH_MULTIPLIER = np.uint64(0x9E3779B97F4A7C15)  # Fibonacci hashing


def is_wide(t: Tables) -> bool:
    """Return whether a board needs wide bitboards."""
    return t.cells > MAX_NARROW_CELLS


@extending.register_jitable
def get_wide_square(row: int, column: int) -> int:
    """Return the square of a grid position in a wide bitboard."""
    return _ROW_BITS * (row + 1) + column + 1  # the margin keeps windows in bounds


def list_squares(t: Tables) -> Integers:
    """Return the square of each cell."""
    if not is_wide(t):
        return np.arange(t.cells)
    rows, columns = np.divmod(t.grid.astype(np.int64), t.width)
    return cast(Integers, get_wide_square(cast(int, rows), cast(int, columns)))


def new_bitboards(t: Tables, *shape: int) -> Bitboards:
    """Allocate an array of empty bitboards for a board."""
    if not is_wide(t):
        return np.zeros(shape, np.int64)
    size, alignment = int(np.prod(shape)) * _WIDE_DTYPE.itemsize, _WIDE_DTYPE.itemsize
    buffer = np.zeros(size + alignment, np.uint8)
    begin = -buffer.ctypes.data % alignment  # no load straddles two cache lines
    return buffer[begin : begin + size].view(_WIDE_DTYPE).reshape(shape).view(_WideArray)


def new_full_board(t: Tables) -> Bitboards:
    """Return an array that holds one bitboard, the set of all cells."""
    board = new_bitboards(t, 1)
    members = np.isin(np.arange(8 * board.itemsize), list_squares(t))
    np.asarray(board).view(np.uint8)[:] = np.packbits(members, bitorder="little")
    return board


def build_dilation_table(t: Tables) -> Integers:
    """Return the table that `dilate` needs, indexed first by adjacency.

    Narrow bitboards use [8, 256] results for each byte. Wide bitboards use a [1, 2] mask that
    selects the adjacent diagonals.
    """
    if is_wide(t):
        return np.array([[[0, -t.is_hex]], [[-1, -1]]], np.int64)
    offsets = t.xy[:, None] - t.xy[None]
    corners = np.abs(offsets).max(axis=2) <= 1
    sides = corners & (np.abs((offsets if t.is_hex else np.abs(offsets)).sum(axis=2)) <= 1)
    near = np.zeros((2, MAX_NARROW_CELLS), np.int64)
    near[:, : t.cells] = np.stack([sides, corners]) @ (np.int64(1) << list_squares(t))
    in_byte = np.arange(256)[:, None] >> np.arange(8) & 1
    return np.bitwise_or.reduce(near.reshape(2, 8, 1, 8) * in_byte, axis=3)


def build_window_table(t: Tables) -> Integers:
    """Return the table that `read_window` needs for narrow bitboards, as int64[cells, 4].

    Each entry holds the rotation that aligns each of the window's rows, then its on-board mask.
    """
    if is_wide(t):
        return np.zeros((0, 4), np.int64)
    grid = np.pad(t.cell_at.reshape(t.height, t.width).astype(np.int64), 1, constant_values=-1)
    cells = np.lib.stride_tricks.sliding_window_view(grid, (3, 3)).reshape(-1, 3, 3)[t.grid]
    rotations = np.where(cells < 0, -MAX_NARROW_CELLS, cells - np.arange(3)).max(axis=2)
    masks = (cells >= 0).reshape(-1, 9) @ (1 << np.arange(9))
    return np.column_stack([rotations % MAX_NARROW_CELLS, masks])


# The numba type of wide bitboards.

_LANE, _INDEX = ir.IntType(_ROW_BITS), ir.IntType(64)
_VECTOR = ir.VectorType(_LANE, _ROWS)


class _WideArray(np.ndarray[Any, Any]):
    """An array whose elements kernels see as wide bitboards."""


class _WideType(types.Type):
    def __init__(self) -> None:
        super().__init__("WideBitboard")  # pyright: ignore[reportUnknownMemberType]


class _WideModel(extending.models.PrimitiveModel):
    def __init__(self, manager: Any, kind: _WideType) -> None:
        super().__init__(manager, kind, _VECTOR)  # pyright: ignore[reportUnknownMemberType]


def _typeof_wide_array(array: _WideArray, _purpose: object) -> Any:
    return types.Array(_WIDE, array.ndim, "C", aligned=False)


_WIDE, _TABLE = _WideType(), types.Array(types.int64, 2, "C")
extending.register_model(_WideType)(_WideModel)
extending.typeof_impl.register(_WideArray)(_typeof_wide_array)


def _register_wide(function: Any, result: Any, emit: Callable[..., Any], *others: Any) -> None:
    """Implement `function(wide, *others)` by calling `emit(builder, *arguments)`."""
    kinds = (_WIDE, *others)

    def resolve(_template: Any, given: tuple[Any, ...], _keywords: Any) -> Any:
        return result(*kinds) if len(given) == len(kinds) and given[0] == _WIDE else None

    def lower(_context: Any, build: Any, _signature: Any, arguments: Any) -> Any:
        return emit(build, *arguments)

    members = {"key": function, "generic": resolve}
    template = type(f"Wide_{function.__name__}", (templates.AbstractTemplate,), members)
    templates.infer_global(function, types.Function(template))
    extending.lower_builtin(function, *kinds)(lower)


def _primitive[Function: Callable[..., Any]](
    result: Any, emit: Callable[..., Any], *others: Any
) -> Callable[[Function], Function]:
    """Decorate a function of an int64 bitboard, and give it a wide implementation, `emit`."""

    def register(function: Function) -> Function:
        def select(cells: Any, *_: Any) -> Any:
            return None if cells == _WIDE else function

        extending.overload(function, strict=False)(select)
        _register_wide(function, result, emit, *others)
        return function

    return register


def _splat(build: Any, number: Any) -> Any:
    first = build.insert_element(_VECTOR(ir.Undefined), build.trunc(number, _LANE), _LANE(0))
    return build.shuffle_vector(first, first, _constant(0))


def _constant(value: int) -> Any:
    return _VECTOR([value] * _ROWS)


def _call(build: Any, name: str, result: Any, *arguments: Any) -> Any:
    kind = ir.FunctionType(result, [argument.type for argument in arguments])
    return build.call(cgutils.get_or_insert_function(build.module, kind, name), arguments)


def _count_trailing_zeros(build: Any, lane: Any) -> Any:
    return build.zext(build.cttz(lane, cgutils.false_bit), _INDEX)


def _emit_not(build: Any, cells: Any) -> Any:
    return build.xor(cells, _constant(-1))


def _emit_any(build: Any, cells: Any) -> Any:
    merged = _call(build, f"llvm.vector.reduce.or.v{_ROWS}i32", _LANE, cells)
    return build.icmp_unsigned("!=", merged, _LANE(0))


def _emit_none(build: Any, cells: Any) -> Any:
    return build.not_(_emit_any(build, cells))


def _emit_differs(build: Any, one: Any, other: Any) -> Any:
    return _emit_any(build, build.xor(one, other))


def _emit_equals(build: Any, one: Any, other: Any) -> Any:
    return build.not_(_emit_differs(build, one, other))


def _emit_empty(_build: Any, _like: Any) -> Any:
    return _constant(0)


def _emit_single(build: Any, _like: Any, square: Any) -> Any:
    row, column = build.udiv(square, _INDEX(_ROW_BITS)), build.urem(square, _INDEX(_ROW_BITS))
    in_row = build.icmp_unsigned("==", _splat(build, row), _VECTOR(list(range(_ROWS))))
    return build.select(in_row, _splat(build, build.shl(_INDEX(1), column)), _constant(0))


def _emit_contains(build: Any, cells: Any, square: Any) -> Any:
    (bits,) = _read_rows(build, cells, square, 1)
    return build.trunc(bits, ir.IntType(1))


def _emit_window(build: Any, cells: Any, square: Any, _table: Any) -> Any:
    window, corner = _INDEX(0), build.sub(square, _INDEX(_ROW_BITS + 1))
    for row, bits in enumerate(_read_rows(build, cells, corner, 3)):
        window = build.or_(window, build.shl(build.and_(bits, _INDEX(7)), _INDEX(3 * row)))
    return window


def _read_rows(build: Any, cells: Any, square: Any, count: int) -> list[Any]:
    """Return `count` rows from the row of `square` on, shifted to start at its column."""
    row, column = build.udiv(square, _INDEX(_ROW_BITS)), build.urem(square, _INDEX(_ROW_BITS))
    # LLVM hoists this store out of loops, which it cannot do for the store in `extractelement`.
    lanes = build.bitcast(cgutils.alloca_once_value(build, cells), _LANE.as_pointer())
    rows = (build.load(build.gep(lanes, [build.add(row, _INDEX(i))])) for i in range(count))
    return [build.lshr(build.zext(bits, _INDEX), column) for bits in rows]


def _emit_popcount(build: Any, cells: Any) -> Any:
    words = build.bitcast(cells, ir.VectorType(_INDEX, _ROWS // 2))
    counts = _call(build, f"llvm.ctpop.v{_ROWS // 2}i64", words.type, words)
    return _call(build, f"llvm.vector.reduce.add.v{_ROWS // 2}i64", _INDEX, counts)


def _emit_lowest(build: Any, cells: Any) -> Any:
    occupied = build.bitcast(build.icmp_unsigned("!=", cells, _constant(0)), ir.IntType(_ROWS))
    row = _count_trailing_zeros(build, occupied)
    column = _count_trailing_zeros(build, build.extract_element(cells, row))
    return build.add(build.mul(row, _INDEX(_ROW_BITS)), column)


def _emit_remove_lowest(build: Any, cells: Any) -> Any:
    return build.xor(cells, _emit_single(build, cells, _emit_lowest(build, cells)))


def _emit_hash(build: Any, cells: Any) -> Any:
    factors = np.random.default_rng(0).integers(1 << 31, size=_ROWS) | 1
    folded = build.xor(cells, build.lshr(cells, _constant(13)))
    mixed = build.mul(folded, _VECTOR(factors.tolist()))
    return build.zext(_call(build, f"llvm.vector.reduce.add.v{_ROWS}i32", _LANE, mixed), _INDEX)


def _emit_run_ahead(build: Any, cells: Any, inside: Any) -> Any:
    carried = build.xor(build.add(inside, cells), inside)  # a carry runs to the end of its run
    return build.or_(cells, build.and_(carried, inside))


def _emit_dilate(build: Any, cells: Any, table: Any) -> Any:
    masks = build.extract_value(table, 4)  # the data pointer of numba's array struct
    main, anti = (_splat(build, build.load(build.gep(masks, [_INDEX(i)]))) for i in range(2))
    above, below = (
        build.shuffle_vector(cells, _constant(0), _VECTOR(list(lanes)))
        for lanes in ((_ROWS, *range(_ROWS - 1)), range(1, _ROWS + 1))
    )
    rightwards = build.or_(cells, build.or_(build.and_(above, main), build.and_(below, anti)))
    leftwards = build.or_(cells, build.or_(build.and_(below, main), build.and_(above, anti)))
    sideways = build.or_(build.shl(rightwards, _constant(1)), build.lshr(leftwards, _constant(1)))
    return build.or_(build.or_(cells, sideways), build.or_(above, below))


for _name, _emit in {"and": "and_", "or": "or_", "xor": "xor"}.items():
    for _operator in (f"__{_name}__", f"__i{_name}__"):
        _register_wide(getattr(operator, _operator), _WIDE, getattr(ir.IRBuilder, _emit), _WIDE)
_register_wide(operator.invert, _WIDE, _emit_not)
_register_wide(operator.eq, types.boolean, _emit_equals, _WIDE)
_register_wide(operator.ne, types.boolean, _emit_differs, _WIDE)
_register_wide(bool, types.boolean, _emit_any)
_register_wide(operator.not_, types.boolean, _emit_none)


def select_by_width[Function: Callable[..., Any]](narrow: Function, wide: Function) -> Function:
    """Return a function that calls one of two kernels, depending on its bitboard arguments.

    The choice is made at compile time, so each kernel is compiled for only one type of bitboard.
    """

    def resolve_types(typing: Any, *kinds: Any) -> Any:
        callee = cast(Any, numba).typeof(wide if _WIDE in kinds else narrow)
        inner = typing.resolve_function_type(callee, kinds, {})

        def generate(context: Any, build: Any, _signature: Any, arguments: Any) -> Any:
            values = cgutils.unpack_tuple(build, arguments[0])
            return context.get_function(callee, inner)(build, values)

        return inner.return_type(types.StarArgTuple.from_types(inner.args)), generate

    return narrow if cast(Any, numba).config.DISABLE_JIT else extending.intrinsic(resolve_types)


def highest_square(cells: int) -> int:
    """Return the highest square of a non-empty narrow bitboard."""
    return int(np.uint64(cells)).bit_length() - 1


@extending.type_callable(highest_square)
def _type_highest(_context: Any) -> Callable[[Any], Any]:  # pyright: ignore[reportUnusedFunction]
    def resolve(cells: Any) -> Any:
        return types.int64 if cells == types.int64 else None

    return resolve


@extending.lower_builtin(highest_square, types.int64)
def _emit_highest(  # pyright: ignore[reportUnusedFunction]
    _context: Any, build: Any, _signature: Any, arguments: Any
) -> Any:
    return build.xor(build.ctlz(arguments[0], cgutils.false_bit), _INDEX(63))


# Functions of either bitboard type. Each body is the implementation for int64.


@_primitive(_WIDE, _emit_empty)
def empty_like(like: Bitboard) -> Bitboard:
    """Return the empty bitboard of the same type as `like`."""
    return like & 0


@_primitive(_WIDE, _emit_single, types.int64)
def single_like(like: Bitboard, square: int) -> Bitboard:
    """Return the bitboard of one square, of the same type as `like`."""
    return int64(1) << square


@_primitive(types.boolean, _emit_contains, types.int64)
def contains(cells: Bitboard, square: int) -> bool:
    """Return whether a square is in `cells`."""
    return cells >> square & 1 != 0


@_primitive(types.int64, _emit_window, types.int64, _TABLE)
def read_window(cells: Bitboard, square: int, table: Integers) -> int:
    """Return the 3 x 3 cells around a square as nine bits. See `build_window_table`."""
    window, bits = 0, np.uint64(cells)
    for row in range(3):
        rotation = table[square, row]
        rotated = bits >> np.uint64(rotation & 63) | bits << np.uint64(-rotation & 63)
        window |= (int64(rotated) & 7) << 3 * row
    return window & table[square, 3]


@_primitive(_WIDE, _emit_remove_lowest)
def remove_lowest(cells: Bitboard) -> Bitboard:
    """Return a non-empty bitboard without its lowest square."""
    # Square 63 is the sign bit, and LLVM assumes that signed arithmetic never overflows.
    return cells & int64(np.uint64(cells) - np.uint64(1))


@_primitive(types.int64, _emit_popcount)
def popcount(cells: Bitboard) -> int:
    """Count the squares. LLVM compiles this loop to a single instruction."""
    count = 0
    while cells:
        cells = remove_lowest(cells)
        count += 1
    return count


@_primitive(types.int64, _emit_lowest)
def lowest_square(cells: Bitboard) -> int:
    """Return the lowest square of a non-empty bitboard."""
    return popcount(~cells & int64(np.uint64(cells) - np.uint64(1)))


@_primitive(types.int64, _emit_hash)
def hash_bitboard(cells: Bitboard) -> int:
    """Return a 32-bit hash whose high bits are well mixed."""
    return int64(np.uint64(cells) * _HASH_MULTIPLIER >> np.uint64(32))


@_primitive(_WIDE, _emit_run_ahead, _WIDE)
def run_ahead(cells: Bitboard, inside: Bitboard) -> Bitboard:
    """Add the cells of `inside` that are cheap to reach from its subset `cells`, along rows."""
    return cells


@_primitive(_WIDE, _emit_dilate, _TABLE)
def dilate(cells: Bitboard, table: Integers) -> Bitboard:
    """Add all adjacent squares, which may be off the board. See `build_dilation_table`."""
    found = 0
    for byte in range(8):
        found |= table[byte, cells >> 8 * byte & 255]
    return found
