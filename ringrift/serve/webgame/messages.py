"""The JSON bodies of the web game. Unknown fields are ignored, because the game sends many."""

from typing import Annotated, Literal

from msgspec import Meta, Raw, Struct

from ringrift.engine.config import BOARDS
from ringrift.player.levels import MAX_LEVEL, MIN_LEVEL

DEFAULT_DIFFICULTY = 5
ENGINE_NAME = "ringrift"
MAX_PLAYERS = 4
MAX_STACK_HEIGHT = MAX_PLAYERS * max(board.rings for board in BOARDS.values())

Count = Annotated[int, Meta(ge=0, le=9999)]
Seat = Annotated[int, Meta(ge=1, le=MAX_PLAYERS)]
Difficulty = Annotated[int, Meta(ge=MIN_LEVEL, le=MAX_LEVEL)]


class _GameObject(Struct, frozen=True, rename="camel", omit_defaults=True):
    """An object of the game's state. Its server rejects null in place of an absent field."""


class Cell(_GameObject, frozen=True):
    """A cell. `z` is present only on hex boards."""

    x: int
    y: int
    z: int | None = None


class Stack(_GameObject, frozen=True):
    """A stack. `rings` lists the owners from the top."""

    rings: Annotated[tuple[Seat, ...], Meta(max_length=MAX_STACK_HEIGHT)]


class Marker(_GameObject, frozen=True):
    player: Seat


class Board(_GameObject, frozen=True):
    """The contents of the board, by cell name."""

    stacks: dict[str, Stack]
    markers: dict[str, Marker]
    collapsed_spaces: dict[str, Seat]


class Player(_GameObject, frozen=True):
    player_number: Seat
    rings_in_hand: Count
    eliminated_rings: Count


class PlayedMove(_GameObject, frozen=True):
    """An entry of the move history."""

    type: str
    player: int
    to: Cell | None = None
    elimination_context: str | None = None


class RulesOptions(_GameObject, frozen=True):
    swap_rule_enabled: bool | None = None
    rings_per_player: int | None = None


class GameState(_GameObject, frozen=True):
    """The fields of the game's state that determine a position and its rules."""

    board_type: str
    board: Board
    players: Annotated[tuple[Player, ...], Meta(min_length=2, max_length=MAX_PLAYERS)]
    current_phase: str
    current_player: int
    move_history: tuple[PlayedMove, ...] = ()
    id: str | None = None
    winner: int | None = None
    total_rings_in_play: int | None = None
    victory_threshold: int | None = None
    territory_victory_threshold: int | None = None
    territory_victory_minimum: int | None = None
    must_move_from_stack_key: str | None = None
    rules_options: RulesOptions | None = None

    @property
    def is_sandbox(self) -> bool:
        """Whether the caller is the browser sandbox, which does not count the rings in play."""
        return self.total_rings_in_play == 0


class MoveRequest(Struct, frozen=True):
    """The body of `POST /ai/move`."""

    game_state: GameState
    player_number: int
    difficulty: Difficulty = DEFAULT_DIFFICULTY
    seed: int | None = None


class Line(_GameObject, frozen=True):
    player: int
    positions: tuple[Cell, ...]


class Region(_GameObject, frozen=True):
    """A territory. `controlling_player` is the color of its border, and not the mover."""

    spaces: tuple[Cell, ...]
    controlling_player: int
    is_disconnected: bool


class Payer(_GameObject, frozen=True):
    position: Cell


class Move(
    _GameObject,
    frozen=True,
    rename={
        "origin": "from",
        "capture_target": "captureTarget",
        "placement_count": "placementCount",
        "recovery_mode": "recoveryMode",
        "recovery_option": "recoveryOption",
        "extraction_stacks": "extractionStacks",
        "collapse_positions": "collapsePositions",
        "formed_lines": "formedLines",
        "disconnected_regions": "disconnectedRegions",
        "elimination_from_stack": "eliminationFromStack",
        "elimination_context": "eliminationContext",
    },
):
    """A move in the game's format."""

    type: str
    player: int
    to: Cell
    origin: Cell | None = None
    capture_target: Cell | None = None
    placement_count: int | None = None
    recovery_mode: str | None = None
    recovery_option: int | None = None
    extraction_stacks: tuple[str, ...] | None = None
    collapse_positions: tuple[Cell, ...] | None = None
    formed_lines: tuple[Line, ...] | None = None
    disconnected_regions: tuple[Region, ...] | None = None
    elimination_from_stack: Payer | None = None
    elimination_context: str | None = None


class MoveReply(Struct, frozen=True):
    """The response of `POST /ai/move`.

    Attributes:
        move: The move, or None if there is none. The game then plays its own fallback move.
        evaluation: The mover's probability of winning.
        reason: Why `move` is None.
    """

    move: Move | None
    evaluation: float | None = None
    thinking_time_ms: int = 0
    ai_type: str = ENGINE_NAME
    difficulty: int | None = None
    reason: str | None = None


class EvaluationRequest(Struct, frozen=True):
    """The body of `POST /ai/evaluate_position` and `POST /ai/evaluate`."""

    game_state: GameState
    player_number: Seat | None = None


class SeatEvaluation(_GameObject, frozen=True):
    """A seat's chances.

    Attributes:
        total_eval: The percentage points by which `win_probability` exceeds an even share. The
            game's panel shows it as a signed margin with one decimal.
    """

    total_eval: float
    win_probability: float


class PositionEvaluation(Struct, frozen=True):
    """The response of `POST /ai/evaluate_position`. `per_player` is empty if it is unknown."""

    per_player: dict[int, SeatEvaluation]
    move_number: int
    board_type: str
    game_id: str | None
    generated_at: str
    engine_profile: str = ENGINE_NAME
    evaluation_scale: Literal["zero_sum_margin"] = "zero_sum_margin"


class Score(Struct, frozen=True):
    """The response of `POST /ai/evaluate`."""

    score: float
    breakdown: dict[str, float]


class ChoiceRequest(Struct, frozen=True):
    """The body of the `POST /ai/choice/` routes, which carry no position."""

    options: Annotated[tuple[Raw, ...], Meta(min_length=1)]
    difficulty: Difficulty = DEFAULT_DIFFICULTY


class ChoiceReply(Struct, frozen=True, rename="camel"):
    selected_option: Raw
    difficulty: int
    ai_type: str = ENGINE_NAME
