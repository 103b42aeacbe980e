"""Replay a game, and write the texts that each of its steps hashes, as ASCII.

`engine.notation` defines those texts. This repeats it for positions and for the common moves,
because formatting them in Python takes longer than everything else in an export.
"""

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from ringrift.engine import moves, state
from ringrift.engine.compiler.jit import inline_kernel, int64, kernel
from ringrift.engine.kernels import apply_move, legal_moves
from ringrift.engine.state import Row, Scratch, Tables

Text = NDArray[np.uint8]
Numbers = NDArray[np.int64]

SEAT, PHASE, LEGAL_COUNT, LEGAL_END, STATE_END, STEP_FIELDS = range(6)
"""The columns of `Output.steps`. A step's legal moves are followed by its resulting position."""
MAX_MOVE_BYTES = 64
_MAX_SEATS = 4
_WORDS_PER_MOVE = 4
_WORD_BITS = 10
_INDEX_BITS = 20
_ZERO = ord("0")


class Words(NamedTuple):
    """The words of one game configuration's notation. Each table has zero-padded rows."""

    table: Text  # the words of moves, sorted bytewise, so that row 0 is empty
    verbs: Numbers  # [kinds] the row of each kind of move, or 0 if it is not written here
    cells: Numbers  # [cells] the row of each cell's name
    counts: Numbers  # [4] the row of each number of placed rings
    labels: Text  # the text before each variable field of a position
    phases: Text
    costs: Text


class Output(NamedTuple):
    """The texts and steps of one call, and its work space."""

    text: Text
    end: Numbers  # [1] the length of `text` so far
    steps: Numbers  # [steps, STEP_FIELDS]
    codes: Numbers  # [max_moves] the legal moves
    keys: Numbers  # [max_moves] each legal move's words, followed by its index in `codes`
    max_state_bytes: int


@kernel
def write_steps(
    t: Tables, s: Row, played: Text, offsets: Numbers, words: Words, out: Output, scratch: Scratch
) -> int:
    """Play the moves that `offsets` delimit in `played`, and return how many were played.

    This stops when `out` is full, before an illegal move, and where a legal move has no verb.
    """
    out.end[0] = 0
    steps = min(len(offsets) - 1, len(out.steps))
    for step in range(steps):
        count = legal_moves(t, s, out.codes, scratch)
        if out.end[0] + count * MAX_MOVE_BYTES + out.max_state_bytes > len(out.text):
            return step
        if not _sort_moves(words, out, count):
            return step
        index = _write_moves(words, out, count, played[offsets[step] : offsets[step + 1]])
        if index < 0:
            return step
        out.steps[step, SEAT] = s[state.SEAT]
        out.steps[step, PHASE] = s[state.PHASE]
        out.steps[step, LEGAL_COUNT] = count
        out.steps[step, LEGAL_END] = out.end[0]
        apply_move(t, s, out.codes[index], scratch)
        _write_state(t, s, words, out)
        out.steps[step, STATE_END] = out.end[0]
    return steps


@kernel
def _pack_words(words: Words, move: int) -> int:
    """Return a move's words as one number, which sorts like its text."""
    kind = moves.move_kind(move)
    first = second = third = 0
    if kind == moves.PLACE:
        first = words.cells[moves.field_a(move)]
        second = words.counts[moves.field_b(move)]
    elif kind == moves.MOVE:
        first = words.cells[moves.field_a(move)]
        second = words.cells[moves.field_b(move)]
    elif kind in (moves.CAPTURE_FIRST, moves.CAPTURE_NEXT):
        first = words.cells[moves.field_a(move)]
        second = words.cells[moves.field_c(move)]
        third = words.cells[moves.field_b(move)]
    packed = words.verbs[kind]
    for word in (first, second, third):
        packed = packed << _WORD_BITS | word
    return packed


@kernel
def _sort_moves(words: Words, out: Output, count: int) -> bool:
    """Fill `out.keys` in the order of the moves' texts. Return False if a move has no verb."""
    keys = out.keys
    for index in range(count):
        if words.verbs[moves.move_kind(out.codes[index])] == 0:
            return False
        keys[index] = _pack_words(words, out.codes[index]) << _INDEX_BITS | index
    gap = count  # This is Shellsort, because numba's sort allocates memory.
    while gap > 1:
        gap = max(1, gap // 3)
        for index in range(gap, count):
            key = keys[index]
            hole = index
            while hole >= gap and keys[hole - gap] > key:
                keys[hole] = keys[hole - gap]
                hole -= gap
            keys[hole] = key
    return True


@kernel
def _write_moves(words: Words, out: Output, count: int, played: Text) -> int:
    """Write one move per line, and return the index of `played` in `out.codes`, or -1."""
    found = -1
    for line in range(count):
        if line:
            _write_byte(out, ord("\n"))
        start = out.end[0]
        key = out.keys[line]
        for position in range(_WORDS_PER_MOVE):
            shift = _INDEX_BITS + _WORD_BITS * (_WORDS_PER_MOVE - 1 - position)
            word = key >> shift & (1 << _WORD_BITS) - 1
            if word and position:
                _write_byte(out, ord(" "))
            _write_word(out, words.table, word)
        if found < 0 and _ends_with(out, start, played):
            found = key & (1 << _INDEX_BITS) - 1
    return found


@kernel
def _ends_with(out: Output, start: int, expected: Text) -> bool:
    """Return whether the text from `start` on equals `expected`."""
    if out.end[0] - start != len(expected):
        return False
    index = len(expected) - 1  # Moves differ most at their ends.
    while index >= 0 and out.text[start + index] == expected[index]:
        index -= 1
    return index < 0


@kernel
def _write_state(t: Tables, s: Row, words: Words, out: Output) -> None:
    """Write a position whose game is not over."""
    labels = words.labels
    _write_word(out, labels, 0)
    _write_word(out, words.phases, int64(s[state.PHASE]))
    _write_word(out, labels, 1)
    _write_number(out, s[state.SEAT] + 1)
    for index, field in enumerate((state.HAND, state.ELIM, state.TERR)):
        _write_word(out, labels, 2 + index)
        for seat in range(t.players):
            if seat:
                _write_byte(out, ord(","))
            _write_number(out, int64(s[field + seat]))
    for index, content in enumerate((state.STACK, state.MARKER, state.COLLAPSED)):
        _write_word(out, labels, 5 + index)
        _write_cells(t, s, words, out, content)
    _write_word(out, labels, 8)
    if s[state.MUST] < 0:
        _write_byte(out, ord("-"))
    else:
        _write_word(out, words.table, words.cells[int64(s[state.MUST])])
    _write_word(out, labels, 9)
    _write_word(out, words.costs, int64(s[state.PEND]))
    _write_word(out, labels, 10)
    _write_number(out, int64(s[state.REC]))
    _write_word(out, labels, 11)
    _write_number(out, int64(s[state.ACT]))
    _write_word(out, labels, 12)
    _write_last_player_standing(t, s, out)
    _write_word(out, labels, 13)
    _write_number(out, int64(s[state.SWAP]))
    _write_word(out, labels, 14)


@kernel
def _write_cells(t: Tables, s: Row, words: Words, out: Output, content: int) -> None:
    """Write the cells that hold `content` for any seat."""
    start = out.end[0]
    for cell in range(t.cells):
        seat = s[state.CELLS + cell] - content
        if not 0 <= seat < _MAX_SEATS:
            continue
        if out.end[0] > start:
            _write_byte(out, ord(";"))
        _write_word(out, words.table, words.cells[cell])
        _write_byte(out, ord(":"))
        if content == state.STACK:
            _write_stack(t, s, out, cell)
        else:
            _write_number(out, seat + 1)


@kernel
def _write_stack(t: Tables, s: Row, out: Output, cell: int) -> None:
    """Write the owners from the bottom ring to the top one."""
    height = s[t.at_height + cell]
    out.end[0] += height
    ring = s[t.at_top + cell]
    for depth in range(height):
        out.text[out.end[0] - 1 - depth] = _ZERO + 1 + s[t.at_owner + ring]
        ring = s[t.at_below + ring]


@kernel
def _write_last_player_standing(t: Tables, s: Row, out: Output) -> None:
    _write_number(out, s[state.LPS_FIRST] + 1)
    _write_byte(out, ord(":"))
    for seat in range(t.players):
        has_acted = s[state.LPS_MASK + seat]
        _write_byte(out, ord("-") if has_acted < 0 else _ZERO + has_acted)
    _write_byte(out, ord(":"))
    _write_number(out, s[state.LPS_HOLDER] + 1)
    _write_byte(out, ord(":"))
    _write_number(out, int64(s[state.LPS_ROUNDS]))


@kernel
def _write_number(out: Output, number: int) -> None:
    unit = 1
    while unit * 10 <= number:
        unit *= 10
    while unit:
        _write_byte(out, _ZERO + number // unit % 10)
        unit //= 10


@inline_kernel
def _write_word(out: Output, table: Text, row: int) -> None:
    end = out.end[0]
    for column in range(table.shape[1]):
        if table[row, column] == 0:
            break
        out.text[end] = table[row, column]
        end += 1
    out.end[0] = end


@inline_kernel
def _write_byte(out: Output, byte: int) -> None:
    out.text[out.end[0]] = byte
    out.end[0] += 1
