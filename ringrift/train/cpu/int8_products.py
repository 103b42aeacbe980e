"""Emit sums of 8-bit products with the best instructions that the CPU has.

Every instruction set multiplies a *quad* of four activations by four weights in each 32-bit lane.
The limits below keep each intermediate sum in range, so they all give exactly the same result.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial, reduce
from typing import Any, Final

from ringrift.engine.compiler.jit import TARGET_FEATURES
from ringrift.engine.compiler.vectors import Array, Emitter, Vector, cgutils, ir

QUAD: Final = 4
GROUP_QUADS: Final = 4
GROUP_CHANNELS: Final = QUAD * GROUP_QUADS
"""Without VNNI, x86 sums this many channels in 16 bits before it widens them, which is slow."""
MAX_ACTIVATION: Final = 127
"""x86 reads activations as unsigned bytes, and ARM as signed bytes."""
MAX_WEIGHT: Final = 127
MAX_GROUP_WEIGHT: Final = (2**15 - 1) // MAX_ACTIVATION
"""Limit on the sum of the positive weights, and of the negative weights, in one 16-bit sum.

A group has two such sums: for the first two channels of each quad, and for the last two.
"""
_TEMPORARY_REGISTERS: Final = GROUP_QUADS + 3
"""One row's activations, two partial sums and a vector of ones."""
_SINGLE_ROW_COLUMNS: Final = 4

_BYTE, _HALF, _WORD = ir.IntType(8), ir.IntType(16), ir.IntType(32)

_Value = Any
_AddProducts = Callable[[Any, _Value, Sequence[_Value], Sequence[_Value]], _Value]
"""Takes a builder, 32-bit sums, and some vectors of activations and weights. Returns new sums."""


def _call(build: Any, name: str, result: Any, *arguments: _Value) -> _Value:
    kind = ir.FunctionType(result, [argument.type for argument in arguments])
    return build.call(cgutils.get_or_insert_function(build.module, kind, name), arguments)


def _add_with_vnni(build: Any, sums: _Value, x: Sequence[_Value], w: Sequence[_Value]) -> _Value:
    name = f"llvm.x86.avx512.vpdpbusd.{32 * sums.type.count}"
    return _call(build, name, sums.type, sums, x[0], w[0])


def _add_with_sdot(build: Any, sums: _Value, x: Sequence[_Value], w: Sequence[_Value]) -> _Value:
    return _call(build, "llvm.aarch64.neon.sdot.v4i32.v16i8", sums.type, sums, x[0], w[0])


def _add_in_pairs(
    names: tuple[str, str], build: Any, sums: _Value, x: Sequence[_Value], w: Sequence[_Value]
) -> _Value:
    multiply, widen = (f"llvm.x86.{name}" for name in names)
    halves = ir.VectorType(_HALF, 2 * sums.type.count)
    pairs = [_call(build, multiply, halves, *each) for each in zip(x, w, strict=True)]
    ones = halves([1] * halves.count)
    return build.add(sums, _call(build, widen, sums.type, reduce(build.add, pairs), ones))


def _add_portably(build: Any, sums: _Value, x: Sequence[_Value], w: Sequence[_Value]) -> _Value:
    lanes = sums.type.count
    halves = ir.VectorType(_HALF, QUAD * lanes)
    products = build.mul(build.sext(x[0], halves), build.sext(w[0], halves))
    for first in range(QUAD):
        order = ir.VectorType(_WORD, lanes)(list(range(first, QUAD * lanes, QUAD)))
        part = build.shuffle_vector(products, products, order)
        sums = build.add(sums, build.sext(part, sums.type))
    return sums


def _add_pairs_with(multiply: str, widen: str) -> _AddProducts:
    return partial(_add_in_pairs, (multiply, widen))


# The best come first. Each has its 32-bit lanes, and the quads that one call adds.
_INSTRUCTION_SETS: Final[dict[str, tuple[int, int, _AddProducts]]] = {
    "avx512vnni": (16, 1, _add_with_vnni),
    "avxvnni": (8, 1, _add_with_vnni),
    "avx512bw": (16, GROUP_QUADS, _add_pairs_with("avx512.pmaddubs.w.512", "avx512.pmaddw.d.512")),
    "avx2": (8, GROUP_QUADS, _add_pairs_with("avx2.pmadd.ub.sw", "avx2.pmadd.wd")),
    "ssse3": (4, GROUP_QUADS, _add_pairs_with("ssse3.pmadd.ub.sw.128", "sse2.pmadd.wd")),
    "dotprod": (4, 1, _add_with_sdot),
    "portable": (4, 1, _add_portably),
}


def select_instruction_set(max_lanes: int = 16) -> str:
    """Return the name of the best instruction set whose vectors have at most `max_lanes` lanes."""
    return next(
        name
        for name, (lanes, _, _) in _INSTRUCTION_SETS.items()
        if lanes <= max_lanes and name in (*TARGET_FEATURES, "portable")
    )


def fit_registers(code: Emitter) -> tuple[Emitter, int]:
    """Return the tile for 8-bit sums, and the number of its strips to compute together.

    Without dot products, a group's weights take four registers for each column. A float tile would
    then spill its sums, which costs a quarter to a third of the speed with AVX2. If fewer than two
    rows fit, a single wide row reads its weights from memory.
    """
    name = select_instruction_set(code.lanes)
    lanes, quads, _ = _INSTRUCTION_SETS[name]
    if quads == 1:
        return code, 1
    columns = code.columns.stop // lanes
    registers = 32 if name == "avx512bw" else 16
    rows = (registers - _TEMPORARY_REGISTERS) // columns - quads
    if rows > 1:
        return replace(code, rows=min(rows, code.rows)), 1
    return replace(code, rows=1), max(1, _SINGLE_ROW_COLUMNS // columns)


class TileSums:
    """The 32-bit sums of a register tile, which start at 0."""

    def __init__(self, code: Emitter) -> None:
        self._code = code
        name = select_instruction_set(code.lanes)
        self._lanes, self._quads, self._add = _INSTRUCTION_SETS[name]
        self._words = ir.VectorType(_WORD, self._lanes)
        self._bytes = ir.VectorType(_BYTE, QUAD * self._lanes)
        self.columns = range(0, code.columns.stop, self._lanes)
        self._sums = [
            [cgutils.alloca_once_value(code.build, self._words(None)) for _ in self.columns]
            for _ in range(code.rows)
        ]

    def add_group(self, rows: Sequence[Array], weight: Array) -> None:
        """Add the products of `GROUP_CHANNELS` bytes of each row and [quads, width, QUAD]."""
        build = self._code.build
        for first in range(0, GROUP_QUADS, self._quads):
            quads = range(first, first + self._quads)
            weights = [
                [self._load(weight[quad][column], self._bytes) for quad in quads]
                for column in self.columns
            ]
            for row, variables in zip(rows, self._sums, strict=True):
                inputs = [self._repeat_quad(row[QUAD * quad]) for quad in quads]
                for each, variable in zip(weights, variables, strict=True):
                    build.store(self._add(build, build.load(variable), inputs, each), variable)

    def convert_row(self, row: int) -> list[Vector]:
        """Return a row's sums as floats, with one vector for each of `columns`."""
        build, floats = self._code.build, ir.VectorType(ir.FloatType(), self._lanes)
        return [Vector(build, build.sitofp(build.load(each), floats)) for each in self._sums[row]]

    def _load(self, source: Array, kind: Any) -> _Value:
        build = self._code.build
        return build.load(build.bitcast(source.pointer, kind.as_pointer()), align=1)

    def _repeat_quad(self, source: Array) -> _Value:
        build, words = self._code.build, self._words
        first = build.insert_element(words(ir.Undefined), self._load(source, _WORD), _WORD(0))
        return build.bitcast(build.shuffle_vector(first, first, words(None)), self._bytes)
