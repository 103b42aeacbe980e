"""Format and parse the canonical notation for cells, moves and positions (records.md).

The parsers reject malformed or illegal input with an `EngineError` that names the invalid field.
Cells are written as x,y on square boards and in cube coordinates x,y,z on hex boards.
"""

import re
from collections.abc import Callable
from functools import lru_cache
from itertools import compress, pairwise

from ringrift.base.versions import explain_newer
from ringrift.engine import moves, state
from ringrift.engine.config import BOARDS, Config, EngineError, quote_truncated
from ringrift.engine.kernels import Scratch, fill_region, legal_moves, new_scratch
from ringrift.engine.kernels.board import collapse, push_top, set_marker
from ringrift.engine.moves import field_a, field_b, field_c, field_d, move_kind
from ringrift.engine.state import Row, Tables, board_cells, empty_row, tables_for


@lru_cache
def cell_names(board: str) -> tuple[str, ...]:
    """Return the board's cell names in cell order."""
    cells = board_cells(Config(board, 2))
    if BOARDS[board].is_hex:
        return tuple(f"{x},{y},{-x - y}" for x, y in cells)
    return tuple(f"{x},{y}" for x, y in cells)


@lru_cache
def cell_numbers(board: str) -> dict[str, int]:
    """Return a mapping from the board's cell names to cell indices."""
    return {name: cell for cell, name in enumerate(cell_names(board))}


@lru_cache
def _find_board_by_size(cells: int) -> str:
    return next(board.name for board in BOARDS.values() if board.cells == cells)


def get_board_name(t: Tables) -> str:
    """Return the name of the board that the tables describe."""
    return _find_board_by_size(t.cells)


FIELDLESS_MOVES = {
    moves.SKIP_PLACEMENT: "skip_placement",
    moves.NO_PLACEMENT: "no_placement_action",
    moves.SWAP_SIDES: "swap_sides",
    moves.SKIP_CAPTURE: "skip_capture",
    moves.NO_MOVEMENT: "no_movement_action",
    moves.SKIP_RECOVERY: "skip_recovery",
    moves.NO_LINE: "no_line_action",
    moves.SKIP_TERRITORY: "skip_territory_processing",
    moves.NO_TERRITORY: "no_territory_action",
}

# Fields after the move name: "c" is a cell, "l" is a cell list, and anything else lists literals.
_GRAMMAR: dict[str, tuple[tuple[str, ...], ...]] = {
    "place_ring": (("c", "1|2|3"),),
    "move_stack": (("c", "c"),),
    "overtaking_capture": (("c", "c", "c"),),
    "continue_capture_segment": (("c", "c", "c"),),
    "recovery_slide": (
        ("line", "c", "c", "1", "c"),
        ("line", "c", "c", "2", "l"),
        ("fallback|stack_strike", "c", "c", "c"),
    ),
    "process_line": (("l",),),
    "choose_line_option": (("1|2", "l"),),
    "eliminate_rings_from_stack": (("line|territory|recovery", "c"),),
    "choose_territory_option": (("l",),),
    "forced_elimination": (("c",),),
    **dict.fromkeys(FIELDLESS_MOVES.values(), ((),)),
}


def _format_cells(names: tuple[str, ...], cells: list[int]) -> str:
    return ";".join(names[cell] for cell in sorted(cells))


def _format_run(t: Tables, names: tuple[str, ...], first: int, length: int, axis: int) -> str:
    cells = [first]
    while len(cells) < length:
        cells.append(int(t.nbr[cells[-1], t.axis[axis, 0]]))
    return _format_cells(names, cells)


def _format_recovery(t: Tables, names: tuple[str, ...], kind: int, move: int) -> str:
    path = f"{names[field_a(move)]} {names[field_b(move)]}"
    if kind == moves.RECOVER_WINDOW:
        run = _format_run(t, names, field_c(move), t.line, field_d(move) >> 3)
        return f"recovery_slide line {path} 2 {run}"
    stack = names[field_c(move)]
    if kind == moves.RECOVER_LINE:
        return f"recovery_slide line {path} 1 {stack}"
    mode = "fallback" if kind == moves.RECOVER_FALLBACK else "stack_strike"
    return f"recovery_slide {mode} {path} {stack}"


def _format_line(t: Tables, names: tuple[str, ...], kind: int, move: int) -> str:
    run = _format_run(t, names, field_a(move), field_b(move), field_c(move))
    if kind == moves.LINE:
        return f"process_line {run}"
    return f"choose_line_option {1 if kind == moves.LINE_WHOLE else 2} {run}"


def format_move(t: Tables, s: Row, move: int, scratch: Scratch | None = None) -> str:
    """Format a move that is legal in `s`. Pass `scratch` to avoid an allocation for regions."""
    names = cell_names(get_board_name(t))
    kind = move & moves.KIND_MASK
    a, b = (move >> 5) & 1023, (move >> 15) & 1023
    if kind == moves.MOVE:
        return f"move_stack {names[a]} {names[b]}"
    if kind == moves.PLACE:
        return f"place_ring {names[a]} {b}"
    if kind in (moves.CAPTURE_FIRST, moves.CAPTURE_NEXT):
        word = "overtaking_capture" if kind == moves.CAPTURE_FIRST else "continue_capture_segment"
        return f"{word} {names[a]} {names[field_c(move)]} {names[b]}"
    if kind in FIELDLESS_MOVES:
        return FIELDLESS_MOVES[kind]
    if moves.RECOVER_LINE <= kind <= moves.RECOVER_STRIKE:
        return _format_recovery(t, names, kind, move)
    if moves.LINE <= kind <= moves.LINE_WINDOW:
        return _format_line(t, names, kind, move)
    if kind == moves.PAY:
        return f"eliminate_rings_from_stack {state.PEND_NAMES[b]} {names[a]}"
    if kind == moves.REGION:
        work = scratch or new_scratch(t)
        size = fill_region(t, s, move, work)
        return f"choose_territory_option {_format_cells(names, work.queue[:size].tolist())}"
    assert kind == moves.FORCED, f"unknown move kind {move_kind(move)}"
    return f"forced_elimination {names[a]}"


def format_legal_moves(t: Tables, s: Row, scratch: Scratch) -> dict[str, int]:
    """Return the legal moves as a mapping from notation to move code, in generation order."""
    n = legal_moves(t, s, scratch.moves, scratch)
    codes: list[int] = scratch.moves[:n].tolist()
    return {format_move(t, s, code, scratch): code for code in codes}


def _matches_pattern(t: Tables, pattern: str, word: str) -> bool:
    numbers = cell_numbers(get_board_name(t))
    if pattern == "c":
        return word in numbers
    if pattern == "l":
        cells = [numbers.get(name, -1) for name in word.split(";")]
        return cells[0] >= 0 and all(a < b for a, b in pairwise(cells))
    return word in pattern.split("|")


_PATTERN_DESCRIPTIONS = {
    "c": "a cell of {board}",
    "l": "cells of {board} in cell order, separated by ';'",
}


def check_grammar(t: Tables, text: str) -> None:
    """Check a move's syntax, but not its legality. Raise EngineError at the first invalid word."""
    word, *rest = text.split(" ")
    forms = _GRAMMAR.get(word)
    if forms is None:
        raise EngineError(
            f"Unknown move {quote_truncated(word)}: expected one of {', '.join(_GRAMMAR)}."
        )
    candidates = forms
    for at, token in enumerate(rest):
        allowed = sorted({form[at] for form in candidates if at < len(form)})
        candidates = tuple(
            f for f in candidates if at < len(f) and _matches_pattern(t, f[at], token)
        )
        if not candidates:
            expected = " or ".join(
                _PATTERN_DESCRIPTIONS.get(w, w.replace("|", " or ")) for w in allowed
            )
            expected = expected.format(board=get_board_name(t)) or "no further fields"
            raise EngineError(
                f"Invalid field {at + 1} of {word}: "
                f"expected {expected}, got {quote_truncated(token)}."
            )
    if all(len(form) != len(rest) for form in candidates):
        raise EngineError(
            f"Wrong number of fields after {word}: "
            f"expected {' or '.join(str(len(form)) for form in candidates)}, got {len(rest)}."
        )


def parse_move(t: Tables, s: Row, text: str) -> int:
    """Parse a move that is legal in `s` and return its code.

    Raises:
        EngineError: The move is malformed or illegal.
    """
    check_grammar(t, text)
    code = format_legal_moves(t, s, new_scratch(t)).get(text)
    if code is None:
        raise illegal_move_error(s, text)
    return code


def illegal_move_error(s: Row, text: str) -> EngineError:
    """Build the error for a move that is well-formed but illegal in `s`."""
    if s[state.PHASE] == state.GAME_OVER:
        return EngineError(f"Cannot play {quote_truncated(text, 200)}: the game is over.")
    phase = state.PHASE_NAMES[int(s[state.PHASE])]
    return EngineError(
        f"Move {quote_truncated(text, 200)} is not legal for seat {s[state.SEAT] + 1} in {phase}."
    )


_FIELDS = (
    "version",
    "board",
    "n",
    "ph",
    "p",
    "hand",
    "elim",
    "terr",
    "S",
    "M",
    "C",
    "must",
    "pend",
    "rec",
    "act",
    "lps",
    "swap",
    "win",
)
_NUMBER = re.compile(r"0|[1-9][0-9]{0,3}", re.ASCII)


_SEAT_NAMES = "1234"


def _format_stack(t: Tables, s: memoryview, cell: int) -> str:
    owners = ""
    at_owner = t.at_owner
    at_below = t.at_below
    ring = s[t.at_top + cell]
    while ring >= 0:
        owners = _SEAT_NAMES[s[at_owner + ring]] + owners
        ring = s[at_below + ring]
    return owners


def _format_lps(values: list[int], players: int) -> str:
    if values[state.PHASE] == state.GAME_OVER:
        return "-"
    mask = "".join(["-01"[v + 1] for v in values[state.LPS_MASK : state.LPS_MASK + players]])
    first, holder = values[state.LPS_FIRST] + 1, values[state.LPS_HOLDER] + 1
    return f"{first}:{mask}:{holder}:{values[state.LPS_ROUNDS]}"


def format_board(t: Tables, s: Row) -> str:
    """Format the stacks, markers and collapsed cells of state notation."""
    names = cell_names(get_board_name(t))
    values = s.data
    stacks: list[str] = []
    markers: list[str] = []
    collapsed: list[str] = []
    contents: list[int] = s[state.CELLS : state.CELLS + t.cells].tolist()
    for cell in compress(range(t.cells), contents):  # An empty cell is 0.
        content = contents[cell]
        if content >= state.STACK:
            stacks.append(f"{names[cell]}:{_format_stack(t, values, cell)}")
        elif content >= state.COLLAPSED:
            collapsed.append(f"{names[cell]}:{_SEAT_NAMES[content - state.COLLAPSED]}")
        else:
            markers.append(f"{names[cell]}:{_SEAT_NAMES[content - state.MARKER]}")
    return f"S={';'.join(stacks)}|M={';'.join(markers)}|C={';'.join(collapsed)}"


@lru_cache(maxsize=4096)
def _format_counts(*counts: int) -> str:
    return ",".join(map(str, counts))


def format_state(t: Tables, s: Row, cells: str | None = None) -> str:
    """Format a position in canonical state notation. `cells` is its `format_board`, if known."""
    board, n = get_board_name(t), t.players
    values: list[int] = s[: state.CELLS].tolist()
    hand = _format_counts(*values[state.HAND : state.HAND + n])
    eliminated = _format_counts(*values[state.ELIM : state.ELIM + n])
    territory = _format_counts(*values[state.TERR : state.TERR + n])
    must, winner = values[state.MUST], values[state.WINNER]
    return (
        f"RR1|{board}|n={n}|ph={state.PHASE_NAMES[values[state.PHASE]]}|p={values[state.SEAT] + 1}"
        f"|hand={hand}|elim={eliminated}|terr={territory}|{cells or format_board(t, s)}"
        f"|must={cell_names(board)[must] if must >= 0 else '-'}"
        f"|pend={state.PEND_NAMES[values[state.PEND]]}"
        f"|rec={values[state.REC]}|act={values[state.ACT]}|lps={_format_lps(values, n)}"
        f"|swap={values[state.SWAP]}|win={winner + 1 if winner >= 0 else '-'}"
    )


def _field_error(field: str, got: str, expected: str) -> EngineError:
    return EngineError(
        f"Invalid state field {field}: expected {expected}, got {quote_truncated(got)}."
    )


def _parse_number(field: str, text: str, low: int, high: int) -> int:
    if not _NUMBER.fullmatch(text) or not low <= int(text) <= high:
        raise _field_error(field, text, f"a number from {low} to {high}")
    return int(text)


def _parse_enum(field: str, text: str, names: tuple[str, ...]) -> int:
    if text not in names:
        raise _field_error(field, text, "one of " + ", ".join(names))
    return names.index(text)


def _split_fields(text: str) -> dict[str, str]:
    parts = text.split("|")
    if re.fullmatch("RR([2-9]|[1-9][0-9])", parts[0]):  # It may also have other fields.
        raise EngineError(explain_newer("The position", f"notation {parts[0]}"))
    if len(parts) != len(_FIELDS):
        raise EngineError(
            f"Invalid state: expected {len(_FIELDS)} fields separated by '|', got {len(parts)}."
        )
    fields = {"version": parts[0], "board": parts[1]}
    for name, part in zip(_FIELDS[2:], parts[2:], strict=True):
        if not part.startswith(name + "="):
            raise _field_error(name, part, f"{name}=...")
        fields[name] = part[len(name) + 1 :]
    if fields["version"] != "RR1":
        raise _field_error("version", fields["version"], "RR1")
    return fields


def _parse_cell_entries(t: Tables, field: str, text: str) -> list[tuple[int, str]]:
    numbers = cell_numbers(get_board_name(t))
    entries: list[tuple[int, str]] = []
    for entry in text.split(";") if text else []:
        name, colon, owners = entry.partition(":")
        cell = numbers.get(name)
        if cell is None or not colon:
            raise _field_error(field, entry, f"CELL:OWNER with a cell of {get_board_name(t)}")
        if entries and entries[-1][0] >= cell:
            raise _field_error(field, entry, "entries in cell order without duplicates")
        if not owners or any(c not in "1234"[: t.players] for c in owners):
            raise _field_error(field, entry, f"owners from 1 to {t.players}")
        entries.append((cell, owners))
    return entries


def _parse_seat_numbers(field: str, text: str, players: int) -> list[int]:
    values = text.split(",")
    if len(values) != players:
        raise _field_error(field, text, f"{players} comma-separated numbers")
    return [_parse_number(field, value, 0, 9999) for value in values]


def _count_rings_in_play(config: Config, fields: dict[str, str]) -> int:
    stacks = _parse_cell_entries(tables_for(config), "S", fields["S"])
    on_board = sum(len(owners) for _, owners in stacks)
    return on_board + sum(_parse_seat_numbers("hand", fields["hand"], config.players))


def _read_cells(t: Tables, row: Row, fields: dict[str, str]) -> None:
    for cell, owners in _parse_cell_entries(t, "S", fields["S"]):
        for digit in owners:
            push_top(t, row, cell, int(digit) - 1)

    def read_owned_cells(field: str, place: Callable[[Row, int, int], None]) -> None:
        for cell, owner in _parse_cell_entries(t, field, fields[field]):
            if len(owner) != 1:
                raise _field_error(field, owner, "one owner per cell")
            if row[state.CELLS + cell] != state.EMPTY:
                name = cell_names(get_board_name(t))[cell]
                raise _field_error(field, name, "an unoccupied cell")
            place(row, cell, int(owner) - 1)

    read_owned_cells("M", set_marker)
    read_owned_cells("C", collapse)


def _read_seats(t: Tables, row: Row, fields: dict[str, str]) -> None:
    for field, at in (("hand", state.HAND), ("elim", state.ELIM)):
        row[at : at + t.players] = _parse_seat_numbers(field, fields[field], t.players)
    counted = ",".join(map(str, row[state.TERR : state.TERR + t.players].tolist()))
    if fields["terr"] != counted:
        raise _field_error(
            "terr", fields["terr"], f"{counted} (each seat's collapsed cells in field C)"
        )


def _read_lps(t: Tables, row: Row, text: str) -> None:
    if row[state.PHASE] == state.GAME_OVER:
        if text != "-":
            raise _field_error("lps", text, "'-' in a finished game")
        return
    parts = text.split(":")
    if len(parts) != 4 or len(parts[1]) != t.players or any(c not in "-01" for c in parts[1]):
        raise _field_error(
            "lps", text, f"FIRST:MASK:HOLDER:ROUNDS with a {t.players}-character MASK of -, 0 or 1"
        )
    row[state.LPS_FIRST] = _parse_number("lps", parts[0], 0, t.players) - 1
    row[state.LPS_HOLDER] = _parse_number("lps", parts[2], 0, t.players) - 1
    row[state.LPS_ROUNDS] = _parse_number("lps", parts[3], 0, 9999)
    row[state.LPS_MASK : state.LPS_MASK + t.players] = ["-01".index(c) - 1 for c in parts[1]]


def _read_turn(t: Tables, row: Row, fields: dict[str, str]) -> None:
    over = row[state.PHASE] == state.GAME_OVER
    row[state.SEAT] = (
        _parse_number("p", fields["p"], 0 if over else 1, 0 if over else t.players) - 1
    )
    row[state.REC] = _parse_number("rec", fields["rec"], 0, 0 if over else 1)
    row[state.ACT] = _parse_number("act", fields["act"], 0, 0 if over else 1)
    row[state.SWAP] = _parse_number("swap", fields["swap"], 0, 0 if over or t.players != 2 else 1)
    if over:
        row[state.WINNER] = _parse_number("win", fields["win"], 1, t.players) - 1
    elif fields["win"] != "-":
        raise _field_error("win", fields["win"], "'-' in an unfinished game")


def _read_required_stack(t: Tables, row: Row, text: str) -> None:
    phase = row[state.PHASE]
    if text == "-":
        if phase in (state.CAPTURE, state.CHAIN_CAPTURE):
            raise _field_error(
                "must", text, f"the capturing stack's cell in {state.PHASE_NAMES[phase]}"
            )
        return
    cell = cell_numbers(get_board_name(t)).get(text)
    if phase not in (state.MOVEMENT, state.CAPTURE, state.CHAIN_CAPTURE):
        raise _field_error("must", text, f"'-' in {state.PHASE_NAMES[phase]}")
    if cell is None or row[state.CELLS + cell] != state.STACK + row[state.SEAT]:
        raise _field_error("must", text, "the cell of a stack that the seat to act controls")
    row[state.MUST] = cell


def _read_pending_cost(row: Row, text: str) -> None:
    pend = _parse_enum("pend", text, state.PEND_NAMES)
    allowed = state.LINE_PROCESSING if pend == state.PEND_LINE else state.TERRITORY_PROCESSING
    if pend != state.PEND_NONE and row[state.PHASE] != allowed:
        raise _field_error("pend", text, f"'-' in {state.PHASE_NAMES[row[state.PHASE]]}")
    row[state.PEND] = pend


def parse_state(
    text: str,
    *,
    rings_per_player: int | None = None,
    victory_threshold: int | None = None,
    lps_rounds: int = 3,
    line_length: int | None = None,
    territory_threshold: int | None = None,
) -> tuple[Tables, Row]:
    """Parse state notation and return the tables and position.

    The notation has no turn number, so the counter starts at 1. Ring counts are not checked against
    the rules, because contract test vectors exceed them; the ring pool is enlarged to fit. See
    `Game.from_text` for the rule overrides.

    Raises:
        EngineError: A field is invalid or a rule override is out of range.
    """
    fields = _split_fields(text)
    if fields["board"] not in BOARDS:
        raise _field_error("board", fields["board"], "one of " + ", ".join(BOARDS))
    config = Config(fields["board"], _parse_number("n", fields["n"], 1, 4))
    t = tables_for(
        config,
        rings_per_player=rings_per_player,
        victory_threshold=victory_threshold,
        lps_rounds=lps_rounds,
        rings_in_play=_count_rings_in_play(config, fields),
        line_length=line_length,
        territory_threshold=territory_threshold,
    )
    row = empty_row(t)
    row[state.PHASE] = _parse_enum("ph", fields["ph"], state.PHASE_NAMES)
    _read_cells(t, row, fields)
    _read_seats(t, row, fields)
    _read_turn(t, row, fields)
    _read_required_stack(t, row, fields["must"])
    _read_pending_cost(row, fields["pend"])
    _read_lps(t, row, fields["lps"])
    scratch = new_scratch(t)
    if row[state.PHASE] != state.GAME_OVER and legal_moves(t, row, scratch.moves, scratch) == 0:
        raise _field_error("ph", fields["ph"], "a phase in which the seat to act has a legal move")
    return t, row
