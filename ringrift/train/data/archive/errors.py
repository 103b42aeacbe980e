"""The reasons why a game or a file cannot be imported."""

from typing import Final, Literal

from ringrift.base.format import format_limit
from ringrift.base.text import MAX_RECORD_BYTES

Reason = Literal[
    "illegal_move",
    "missing_payment",
    "omitted_moves",
    "web_other_stack",
    "web_line_length",
    "web_territory",
    "web_last_standing",
    "unfinished",
    "no_moves",
    "custom_rules",
    "malformed",
    "config_not_in_cluster",
]

REASON_DESCRIPTIONS: Final[dict[Reason, str]] = {
    "illegal_move": "a move is illegal under the current rules",
    "missing_payment": "play continues after a line or territory claim without an elimination",
    "omitted_moves": "the web game's training export omits moves; export its finalState column",
    "web_other_stack": "the web game let a player move another stack than the required one",
    "web_line_length": "the web game ignored a line of three markers on hex8",
    "web_territory": "the web game needs more territory for a victory, so play continued",
    "web_last_standing": "the web game has no last-player-standing victory, so play continued",
    "unfinished": "the record stops before the game ends",
    "no_moves": "the record has no moves",
    "custom_rules": "the board, starting position or rules are not standard",
    "malformed": "the record is not valid JSON or has invalid fields",
    "config_not_in_cluster": "the cluster does not have the game configuration",
}


class RejectedGameError(Exception):
    """One game cannot be imported. The message gives the details."""

    def __init__(self, reason: Reason, detail: str = "") -> None:
        super().__init__(detail)
        self.reason: Reason = reason


def oversized_record_error() -> RejectedGameError:
    """Return the error for a game that is skipped because of its size."""
    return RejectedGameError("malformed", f"the record exceeds {format_limit(MAX_RECORD_BYTES)}")


class SourceError(Exception):
    """A file cannot be read to its end. The message names the file."""


class UnrelatedFileError(SourceError):
    """A file is intact, but holds no games in a supported format."""
