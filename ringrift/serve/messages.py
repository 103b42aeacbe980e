"""The JSON bodies of the move server. docs/guides/serving.md describes their fields."""

from typing import Annotated, Literal

from msgspec import Meta, Struct

from ringrift.serve.memory import BYTES_PER_DEFAULT_WORKER, MIN_BUFFERED_BYTES

MAX_BODY_BYTES = 16 << 20
"""The web game sends its whole history, which takes 1.2 MB after 540 moves."""
DEFAULT_TIME_LIMIT_S = 3.0
MAX_MOVES = 20_000
MAX_POSITION_LENGTH = 16_384
"""A position on the largest board takes less than 7,000 characters."""


class MoveRequest(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /move`. `moves` are played from `position`, or from a new game."""

    config: Annotated[str, Meta(max_length=32)] | None = None
    position: Annotated[str, Meta(max_length=MAX_POSITION_LENGTH)] | None = None
    moves: Annotated[tuple[str, ...], Meta(max_length=MAX_MOVES)] = ()
    swap: bool = False
    simulations: int | None = None
    seed: int | None = None


class ModelIdentity(Struct, frozen=True):
    """The model that produced a response. `generation` is None if it is unknown."""

    config: str
    sha256: str
    generation: int | None


class MoveView(Struct, frozen=True):
    """A searched move; see `RankedMove`."""

    move: str
    win_probability: float
    visits: int


class MoveResponse(Struct, frozen=True, kw_only=True):
    """The response of `POST /move`. In a finished game, `move` and `seat` are None."""

    move: str | None
    seat: int | None
    forced: bool
    win_probabilities: tuple[float, ...]
    ranked_moves: tuple[MoveView, ...]
    next_position: str
    next_seat: int | None
    winner: int | None
    simulations: int
    model: ModelIdentity
    timed_out: bool


class ModelStatus(Struct, frozen=True):
    """A served model reference.

    Attributes:
        model: None while loading.
        error: Why updates fail.
        stale: Whether the reference may name a newer model than the one that answers.
    """

    reference: str
    model: ModelIdentity | None
    error: str | None
    stale: bool = False


class Limits(Struct, frozen=True):
    """The default search budget and the bounds on requests.

    Attributes:
        worker_memory_bytes: Each worker's share of the memory.
        max_buffered_bytes: The limit on the bodies of all requests in progress.
        device: Where large models run.
    """

    simulations: int
    max_simulations: int
    max_queue: int
    max_body_bytes: int = MAX_BODY_BYTES
    time_limit_s: float = DEFAULT_TIME_LIMIT_S
    worker_memory_bytes: int = BYTES_PER_DEFAULT_WORKER
    max_buffered_bytes: int = MIN_BUFFERED_BYTES
    device: Literal["cpu", "cuda", "mps"] = "cpu"


class ServerStatus(Struct, frozen=True):
    """The response of `GET /status`."""

    models: tuple[ModelStatus, ...]
    queued: int
    limits: Limits
    workers: int
