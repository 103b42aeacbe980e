"""The messages of `GET /shards` and `GET /files`, which list and serve a cluster's files."""

from typing import Final

from ringrift.wire.views import View

MAX_LISTED_SHARDS: Final = 1_000
UNKNOWN_FILE: Final = "unknown_file"
"""The error code for a hash that is not a current model or shard."""
WRONG_LISTENER: Final = "wrong_listener"
"""The error code for a download on a read-only port, as opposed to an older node's 404."""
FILE_UNAVAILABLE: Final = "file_unavailable"
"""The error code for a file that no reachable node provided."""


class ShardQuery(View, frozen=True):
    """Filters for shards. Dropped shards are never listed.

    Attributes:
        config: Only shards of this game configuration.
        model: Only shards played by the model with this hash prefix.
        before: The `cursor` of the previous page.
    """

    config: str | None = None
    model: str | None = None
    before: str | None = None


class ShardView(View, frozen=True):
    """A file of consecutive games from one self-play run or import.

    Attributes:
        sha256: The file's hash.
        bytes: The file's size.
        config: The game configuration.
        run_id: The run that played the games.
        games: The number of games.
        samples: The number of decisions with a policy target.
        model: The hash of the model that played the games, or None if no trained model did.
        node: The node that registered the shard.
        imported_from: The source of an import.
        at: When the shard was registered, in Unix seconds.
        seat_wins: Each seat's wins in its games from the standard start, if known.
        victories: Its games by victory type, if known.
    """

    sha256: str
    bytes: int
    config: str
    run_id: str
    games: int
    samples: int
    model: str | None
    node: str
    imported_from: str | None
    at: float
    seat_wins: tuple[int, ...] | None = None
    victories: dict[str, int] | None = None


class ShardsView(View, frozen=True):
    """The response of `GET /shards`.

    Attributes:
        shards: Up to 1,000 shards, newest first. A page may be empty even if more pages follow.
        cursor: The value of `before` for the next page, or None on the last page.
        games: The total games of each selected configuration, including retired ones.
    """

    shards: tuple[ShardView, ...]
    cursor: str | None
    games: dict[str, int] = {}  # noqa: RUF012 - msgspec copies it
