"""Convert the web game's state to a position under the caller's rules.

The state lacks the fields that describe the turn so far, so they are derived from its move history.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from ringrift.engine.config import BOARDS, Config, EngineError, quote_truncated
from ringrift.engine.game import Game
from ringrift.engine.notation import cell_numbers
from ringrift.engine.state import HAND, MAX_LINE_LENGTH, MAX_POOL, RINGS, tables_for
from ringrift.serve.webgame.messages import Cell, GameState, PlayedMove

_PLACEMENT_MOVES = ("place_ring", "skip_placement", "no_placement_action")
_CAPTURE_PHASES = ("capture", "chain_capture")
_HEX_LINE_LENGTH = 4
"""The shortest line that the game detects on hex boards, even where its rules require three."""
_SANDBOX_LPS_ROUNDS = 3


@dataclass(frozen=True, slots=True)
class WebPosition:
    """A position, and what else determines the moves that the caller offers.

    Attributes:
        game: The position, under the caller's rules.
        is_sandbox: Whether the caller is the browser sandbox and not the game server.
        follows_payment: Whether the last move of this turn eliminated rings for a territory.
    """

    game: Game
    is_sandbox: bool
    follows_payment: bool

    @property
    def required_line_length(self) -> int:
        """The length that the game's rules require. It may detect only longer lines."""
        config = Config.parse(self.game.config)
        return config.board_spec.line_length(config.players)

    @property
    def has_only_overlength_lines(self) -> bool:
        """Whether no line can be completed, as on hex8 with three or four players."""
        return self.game.tables.line > self.required_line_length

    def to_search_game(self) -> Game:
        """Return the position under rules that reward only the lines that the game can complete.

        The engine has no rule without lines, but its longest line is beyond any search on hex8.
        """
        if self.has_only_overlength_lines:
            return self.with_line_length(MAX_LINE_LENGTH).game
        return self.game

    def with_line_length(self, length: int) -> WebPosition:
        t = self.game.tables
        tables = tables_for(
            Config.parse(self.game.config),
            victory_threshold=t.threshold,
            lps_rounds=t.lps_rounds,
            rings_in_play=t.pool,
            line_length=length,
            territory_threshold=t.territory,
        )
        return replace(self, game=Game(tables, self.game.row.copy()))


@dataclass(frozen=True, slots=True)
class WebRules:
    """The rule parameters in which the web game differs from ringrift's defaults."""

    line_length: int
    territory_threshold: int
    lps_rounds: int


def get_default_rules(config: Config, *, is_sandbox: bool) -> WebRules:
    """Return the web game's rules for a state that does not override them."""
    board = config.board_spec
    return WebRules(
        line_length=_HEX_LINE_LENGTH if board.is_hex else board.line_length(config.players),
        territory_threshold=board.cells // 2 + 1,
        # The server never ends a game by the last-player-standing rounds.
        lps_rounds=_SANDBOX_LPS_ROUNDS if is_sandbox else MAX_POOL,
    )


def get_config_name(state: GameState) -> str:
    """Return the name of the state's game configuration, which may be unknown."""
    return f"{state.board_type}_{len(state.players)}p"


def read_position(state: GameState) -> WebPosition:
    """Return the position of an unfinished game.

    Raises:
        EngineError: The state is impossible, or has rules that the models cannot play.
    """
    config = Config.parse(get_config_name(state))
    options = state.rules_options
    if options is not None and options.rings_per_player not in (None, config.board_spec.rings):
        raise EngineError(
            f"The game has {options.rings_per_player} rings per player, but the models need "
            f"{config.board_spec.rings}."
        )
    turn = _list_current_turn(state)
    # The sandbox records a forced elimination as a payment without a context.
    follows_payment = bool(turn) and turn[-1].elimination_context in ("territory", "recovery")
    game = _parse(state, config, turn, "-")
    if (pending := _find_pending_cost(state, turn, game)) != "-":
        game = _parse(state, config, turn, pending)
    row = game.row
    for seat in range(config.players):
        # The kernels' buffers are sized for the standard number of rings.
        if (rings := int(row[HAND + seat] + row[RINGS + seat])) > game.tables.rings:
            raise EngineError(
                f"Seat {seat + 1} has {rings} rings: expected at most {game.tables.rings}."
            )
    return WebPosition(game, state.is_sandbox, follows_payment)


def _list_current_turn(state: GameState) -> Sequence[PlayedMove]:
    """Return the moves that the seat to act has made in this turn."""
    if state.current_phase == "ring_placement":
        return ()
    turn: list[PlayedMove] = []
    for move in reversed(state.move_history):
        if move.player != state.current_player:
            break
        turn.append(move)
        if move.type in _PLACEMENT_MOVES:
            break
    return turn[::-1]


def _parse(state: GameState, config: Config, turn: Sequence[PlayedMove], pending: str) -> Game:
    players = sorted(state.players, key=lambda player: player.player_number)
    seats = range(1, config.players + 1)
    if [player.player_number for player in players] != list(seats):
        raise EngineError(f"Invalid players: expected the numbers 1 to {config.players}.")
    board = state.board
    owners = list(board.collapsed_spaces.values())
    stacks = {
        name: "".join(map(str, reversed(stack.rings)))
        for name, stack in board.stacks.items()
        if stack.rings
    }
    markers = {name: marker.player for name, marker in board.markers.items()}
    fields = {
        "n": config.players,
        "ph": state.current_phase,
        "p": state.current_player,
        "hand": ",".join(str(player.rings_in_hand) for player in players),
        "elim": ",".join(str(player.eliminated_rings) for player in players),
        "terr": ",".join(str(owners.count(seat)) for seat in seats),
        "S": _format_cells(config.board, stacks),
        "M": _format_cells(config.board, markers),
        "C": _format_cells(config.board, board.collapsed_spaces),
        "must": _find_required_stack(state, turn),
        "pend": pending,
        "rec": int(any(move.type == "recovery_slide" for move in turn)),
        "act": int(any(not move.type.startswith(("no_", "skip_")) for move in turn)),
        "lps": f"0:{'-' * config.players}:0:0",  # Neither caller sends a usable tracker.
        "swap": int(_is_swap_pending(state)),
        "win": "-",
    }
    rules = get_default_rules(config, is_sandbox=state.is_sandbox)
    territory = state.territory_victory_minimum or state.territory_victory_threshold
    return Game.from_text(
        "|".join(("RR1", config.board, *(f"{name}={value}" for name, value in fields.items()))),
        victory_threshold=state.victory_threshold,
        lps_rounds=rules.lps_rounds,
        line_length=rules.line_length,
        territory_threshold=territory or rules.territory_threshold,
    )


def _format_cells(board: str, contents: Mapping[str, object]) -> str:
    numbers = cell_numbers(board)
    if unknown := contents.keys() - numbers.keys():
        raise EngineError(f"{quote_truncated(min(unknown))} is not a cell of {board}.")
    return ";".join(
        f"{name}:{contents[name]}" for name in sorted(contents, key=numbers.__getitem__)
    )


def _format_cell(board: str, cell: Cell) -> str:
    return f"{cell.x},{cell.y},{-cell.x - cell.y}" if BOARDS[board].is_hex else f"{cell.x},{cell.y}"


def _find_required_stack(state: GameState, turn: Sequence[PlayedMove]) -> str:
    last = turn[-1] if turn else None
    was_placed = state.current_phase == "movement" and last and last.type == "place_ring"
    if last and last.to and (was_placed or state.current_phase in _CAPTURE_PHASES):
        return _format_cell(state.board_type, last.to)
    if not turn and state.current_phase in ("movement", *_CAPTURE_PHASES):
        return state.must_move_from_stack_key or "-"
    return "-"


def _find_pending_cost(state: GameState, turn: Sequence[PlayedMove], unpaid: Game) -> str:
    last = turn[-1].type if turn else None
    if state.current_phase == "territory_processing" and last == "choose_territory_option":
        return "recovery" if any(move.type == "recovery_slide" for move in turn) else "territory"
    if state.current_phase == "line_processing" and last == "process_line":
        # The game asks for one payment, after the last line.
        stacks = state.board.stacks.values()
        has_stack = any(stack.rings[:1] == (state.current_player,) for stack in stacks)
        return "line" if has_stack and unpaid.legal() == ["no_line_action"] else "-"
    return "-"


def _is_swap_pending(state: GameState) -> bool:
    is_enabled = state.rules_options is not None and state.rules_options.swap_rule_enabled
    has_moved = any(move.player == 2 for move in state.move_history)
    return bool(is_enabled) and len(state.players) == 2 and not has_moved
