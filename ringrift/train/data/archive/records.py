"""Parse recorded games into a common form.

The RingRift AI service wrote several JSON dialects, which differ mainly in the spelling of field
names. The web game stores its final state, whose move history has the same moves. ringrift's own
records use the move notation of docs/reference/records.md.
"""

import json
from collections.abc import Iterable
from dataclasses import dataclass
from functools import cache, lru_cache
from typing import Annotated, Any, Final, NamedTuple, cast

import msgspec
from msgspec import Meta, field

from ringrift.engine.config import Config, EngineError, quote_truncated
from ringrift.engine.notation import check_grammar, format_state
from ringrift.engine.state import new_state, tables_for
from ringrift.train.data.archive.errors import RejectedGameError
from ringrift.wire.decoding import convert, json_decoder

MAX_MOVES: Final = 20_000
"""Maximum number of moves in a game. Random games on the largest board have about 2,000."""

Cell = tuple[int, int]


class RecordedMove(NamedTuple):
    """A move as it was recorded. Details that the record omits are None or empty.

    Attributes:
        name: The move's name in ringrift's notation.
        player: The seat that moved, from 1.
        rings: The number of rings placed.
        line: The cells of the line that is processed.
        cells: The cells that collapse, or the cells of the claimed region.
        payer: The stack that pays for a recovery.
    """

    name: str
    player: int | None
    origin: Cell | None = None
    to: Cell | None = None
    rings: int | None = None
    line: frozenset[Cell] = frozenset()
    cells: frozenset[Cell] = frozenset()
    payer: Cell | None = None


@dataclass(frozen=True, slots=True)
class RecordedGame:
    """A game that has not been replayed yet.

    Attributes:
        moves: The moves, except `no_*` moves, which some writers omit.
        winner: The recorded winner's seat, from 1.
        random_seats: The seats, from 1, that are known to have played random moves.
        is_web_export: Whether it comes from the web game's training export, which omits moves.
        has_web_rules: Whether it is a complete record of the web game, whose rules differ.
    """

    config: Config
    moves: list[RecordedMove]
    winner: int | None
    random_seats: frozenset[int]
    is_web_export: bool = False
    has_web_rules: bool = False


class _Point(msgspec.Struct, gc=False):
    x: int
    y: int


class _Area(msgspec.Struct, gc=False):
    positions: list[_Point] | None = None
    spaces: list[_Point] | None = None


class LegacyMove(msgspec.Struct, gc=False):
    """The fields of a move in every dialect. Some dialects store counts in place of lists."""

    type: str
    player: int | None = None
    to: _Point | None = None
    origin: _Point | None = field(default=None, name="from")
    from_pos: _Point | None = None
    placement_count: int | None = None
    formed_lines: list[_Area] | int | None = None
    collapsed_markers: list[_Point] | int | None = None
    collapse_positions: list[_Point] | int | None = None
    disconnected_regions: list[_Area] | int | None = None
    extraction_stacks: list[str] | None = None
    camel_count: int | None = field(default=None, name="placementCount")
    camel_lines: list[_Area] | int | None = field(default=None, name="formedLines")
    camel_markers: list[_Point] | int | None = field(default=None, name="collapsedMarkers")
    camel_positions: list[_Point] | int | None = field(default=None, name="collapsePositions")
    camel_regions: list[_Area] | int | None = field(default=None, name="disconnectedRegions")
    camel_stacks: list[str] | None = field(default=None, name="extractionStacks")


class _Step(msgspec.Struct, gc=False):
    m: str
    p: int | None = None


class _Rules(msgspec.Struct, rename="camel"):
    rings_per_player: int | None = None
    lps_rounds: int | None = None


class _WebPlayer(msgspec.Struct, rename="camel"):
    """A seat of the web game. Its name and ID are deliberately not read."""

    player_number: int
    type: str | None = None
    ai_difficulty: int | None = None


class Record(msgspec.Struct):
    """The fields of a game in every dialect, including ringrift's own."""

    board_type: str | None = None
    num_players: int | None = None
    camel_board: str | None = field(default=None, name="boardType")
    camel_players: int | None = field(default=None, name="numPlayers")
    winner: int | None = None
    moves: Annotated[list[LegacyMove | str], Meta(max_length=MAX_MOVES)] | None = None
    engine_mode: str | None = None
    player_types: list[str | None] | None = None
    player_1_ai_type: str | None = None
    player_2_ai_type: str | None = None
    player_3_ai_type: str | None = None
    player_4_ai_type: str | None = None
    board: Any = None
    players: Any = None
    init: str | None = None
    rules: _Rules | None = None
    steps: Annotated[list[_Step], Meta(max_length=MAX_MOVES)] | None = None
    seats: str | None = None
    policy: Any = None
    result: Any = None
    metadata: Any = None
    move_history: Annotated[list[LegacyMove], Meta(max_length=MAX_MOVES)] | None = field(
        default=None, name="moveHistory"
    )
    rules_options: _Rules | None = field(default=None, name="rulesOptions")

    @property
    def is_game(self) -> bool:
        """Whether the object describes a game, possibly without its moves."""
        return bool(self.board_type or self.camel_board) or self.init is not None


_CURRENT_NAMES: Final = {
    "move_ring": "move_stack",
    "build_stack": "move_stack",
    "chain_capture": "continue_capture_segment",
    "line_formation": "process_line",
    "choose_line_reward": "choose_line_option",
    "process_territory_region": "choose_territory_option",
    "territory_claim": "choose_territory_option",
}


def decode[T](text: str | bytes, kind: type[T]) -> T:
    """Decode JSON, or raise RejectedGameError."""
    try:
        try:
            return json_decoder(kind, strict=False).decode(text)
        except msgspec.ValidationError:
            raise
        except msgspec.DecodeError, UnicodeError:
            # Python's writer emits NaN and Infinity, which only Python's parser accepts.
            return convert(json.loads(text), kind, strict=False)
    except (ValueError, TypeError, RecursionError, msgspec.MsgspecError) as error:
        raise RejectedGameError("malformed", str(error)[:200]) from error


def parse_record(record: Record) -> RecordedGame:
    """Convert a record to the common form, or raise RejectedGameError."""
    if not record.is_game:
        raise RejectedGameError("malformed", "expected a game with board_type or init")
    if record.init is not None:
        return _parse_own_record(record)
    if record.move_history is not None and not record.moves:
        return _parse_web_state(record, record.move_history)
    config = _parse_config(
        record.board_type or record.camel_board, record.num_players or record.camel_players
    )
    if not record.moves:
        raise RejectedGameError("no_moves")
    decoded = (decode(move, LegacyMove) if isinstance(move, str) else move for move in record.moves)
    moves = _parse_legacy_moves(decoded)
    players = record.player_types or [
        record.player_1_ai_type,
        record.player_2_ai_type,
        record.player_3_ai_type,
        record.player_4_ai_type,
    ]
    random_seats = _find_random_seats(config, record.engine_mode, players)
    is_web_export = record.camel_board is not None and _get_source(record) == "online_game"
    return RecordedGame(config, moves, record.winner or None, random_seats, is_web_export)


def _get_source(record: Record) -> object:
    metadata: object = record.metadata
    return cast(dict[str, object], metadata).get("source") if isinstance(metadata, dict) else None


def _parse_web_state(record: Record, history: list[LegacyMove]) -> RecordedGame:
    """Parse a `GameState` of the web game, as stored in its `finalState` column."""
    try:
        players = convert(record.players, list[_WebPlayer])
    except msgspec.ValidationError as error:
        raise RejectedGameError("malformed", f"invalid players: {str(error)[:200]}") from error
    config = _parse_config(record.board_type or record.camel_board, len(players))
    rings = (record.rules_options or _Rules()).rings_per_player
    if rings not in (None, config.board_spec.rings):
        raise RejectedGameError("custom_rules", f"the game has {rings} rings per player")
    if not history:
        raise RejectedGameError("no_moves")
    # The game's own AI plays randomly at its lowest difficulty, and ringrift nearly so.
    random_seats = frozenset(
        each.player_number for each in players if each.type == "ai" and each.ai_difficulty == 1
    )
    moves = _parse_legacy_moves(history)
    return RecordedGame(config, moves, record.winner or None, random_seats, has_web_rules=True)


def _parse_config(board: object, players: object) -> Config:
    if board is None or players is None:
        raise RejectedGameError("malformed", "the board or the number of players is missing")
    try:
        players = convert(players, int, strict=False)
    except msgspec.ValidationError as error:
        detail = f"invalid number of players {quote_truncated(str(players))}: expected an integer"
        raise RejectedGameError("malformed", detail) from error
    try:
        return Config.parse(f"{board}_{players}p".lower())
    except EngineError as error:
        name = quote_truncated(f"{board}_{players}p")
        raise RejectedGameError("custom_rules", f"unknown game configuration {name}") from error


def _find_random_seats(config: Config, mode: object, players: list[str | None]) -> frozenset[int]:
    if mode in ("random", "random-only", "random_only"):
        return frozenset(range(1, config.players + 1))
    return frozenset(
        seat for seat, name in enumerate(players, 1) if (name or "").lower().startswith("random")
    )


def _parse_legacy_moves(moves: Iterable[LegacyMove]) -> list[RecordedMove]:
    return [_parse_legacy_move(move) for move in moves if not move.type.startswith("no_")]


def _parse_legacy_move(move: LegacyMove) -> RecordedMove:
    name = _CURRENT_NAMES.get(move.type, move.type)
    start, end = move.origin or move.from_pos, move.to
    origin = None if start is None else (start.x, start.y)
    to = None if end is None else (end.x, end.y)
    if name in ("process_line", "choose_line_option"):
        line = _collect_first_area(move.formed_lines or move.camel_lines)
        cells = _collect_cells(move.collapsed_markers or move.camel_markers)
        return RecordedMove(name, move.player, to=to, line=line, cells=cells)
    if name == "choose_territory_option":
        cells = _collect_first_area(move.disconnected_regions or move.camel_regions)
        return RecordedMove(name, move.player, to=to, cells=cells)
    if name == "recovery_slide":
        cells = _collect_cells(move.collapse_positions or move.camel_positions)
        payers = move.extraction_stacks or move.camel_stacks
        payer = parse_cell(payers[0]) if payers else None
        return RecordedMove(name, move.player, origin, to, cells=cells, payer=payer)
    return RecordedMove(name, move.player, origin, to, move.placement_count or move.camel_count)


def _collect_cells(points: list[_Point] | int | None) -> frozenset[Cell]:
    return frozenset((point.x, point.y) for point in (points if isinstance(points, list) else ()))


def _collect_first_area(areas: list[_Area] | int | None) -> frozenset[Cell]:
    if not areas or not isinstance(areas, list):
        return frozenset()
    return _collect_cells(areas[0].positions or areas[0].spaces)


def parse_cell(text: str) -> Cell:
    """Parse `x,y` or `x,y,z`, or raise RejectedGameError."""
    try:
        x, y, *_ = text.split(",")
        return int(x), int(y)
    except ValueError as error:
        raise RejectedGameError("malformed", f"invalid cell {quote_truncated(text)}") from error


def parse_cells(text: str) -> frozenset[Cell]:
    """Parse a list of cells in ringrift's notation."""
    return frozenset(map(parse_cell, text.split(";")))


def _parse_own_record(record: Record) -> RecordedGame:
    config = _parse_config(record.board, record.players)
    tables, rules = tables_for(config), record.rules or _Rules()
    if (
        record.init not in _format_initial_positions(config)
        or rules.rings_per_player not in (None, tables.rings)
        or rules.lps_rounds not in (None, tables.lps_rounds)
    ):
        raise RejectedGameError("custom_rules", "the game has its own starting position or rules")
    if not record.steps:
        raise RejectedGameError("no_moves")
    if not isinstance(record.result, dict):
        raise RejectedGameError("unfinished", "the game has no result")
    steps = (step for step in record.steps if not step.m.startswith("no_"))
    moves = [parse_notation(config, step.m, step.p) for step in steps]
    random_seats = _find_random_seats(config, record.policy, [*(record.seats or "").split(",")])
    return RecordedGame(config, moves, None, random_seats)


@cache
def _format_initial_positions(config: Config) -> tuple[str, ...]:
    tables = tables_for(config)
    return tuple(format_state(tables, new_state(tables, swap)) for swap in (False, True))


@lru_cache(maxsize=16_384)
def parse_notation(config: Config, text: str, player: int | None = None) -> RecordedMove:
    """Parse a move in ringrift's notation, or raise RejectedGameError."""
    try:
        check_grammar(tables_for(config), text)
    except EngineError as error:
        raise RejectedGameError("malformed", str(error)) from error
    name, *words = text.split(" ")
    move = RecordedMove(name, player)
    match name, words:
        case _, []:
            return move
        case "place_ring", [to, count]:
            return move._replace(to=parse_cell(to), rings=int(count))
        case "process_line" | "choose_line_option" | "choose_territory_option", [*_, cells]:
            return move._replace(cells=parse_cells(cells))
        case "eliminate_rings_from_stack" | "forced_elimination", [*_, to]:
            return move._replace(to=parse_cell(to))
        case "recovery_slide", [_, origin, to, "2", cells]:
            return move._replace(
                origin=parse_cell(origin), to=parse_cell(to), cells=parse_cells(cells)
            )
        case "recovery_slide", [_, origin, to, *_, payer]:
            return move._replace(
                origin=parse_cell(origin), to=parse_cell(to), payer=parse_cell(payer)
            )
        case _:
            return move._replace(origin=parse_cell(words[0]), to=parse_cell(words[-1]))
