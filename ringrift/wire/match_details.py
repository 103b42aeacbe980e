"""What an evaluation job writes to `details_path`, for `ringrift match` to explain its result."""

import msgspec


class GameEnding(msgspec.Struct, frozen=True, array_like=True):
    """A game's winning seat, numbered from 1, and its victory type."""

    winner: int
    victory: str


Endings = tuple[tuple[GameEnding, ...], ...]
"""Each game's ending, by opening and then by the lone player's seat."""


class MoveTimes(msgspec.Struct, frozen=True):
    """A player's moves that had a choice, and their CPU time or a server's response time."""

    moves: int
    seconds: float


class MatchDetails(msgspec.Struct, frozen=True):
    """The details of the openings in a job's result.

    Attributes:
        records: The games as recorded games, if the job was to record them.
        rejected: The replies of a server that were replaced with random moves.
        first_rejection: The reason for the first one.
    """

    endings: Endings
    candidate: MoveTimes
    opponent: MoveTimes
    records: tuple[msgspec.Raw, ...] = ()
    rejected: int = 0
    first_rejection: str = ""
