"""Name what each state format allows, so that no other package compares format numbers."""

from dataclasses import dataclass
from typing import Self, overload

from ringrift.cluster.state import formats as f


@dataclass(frozen=True, slots=True)
class Feature:
    """A capability that `since` introduced. On an instance of `Features`, it reads as a bool."""

    since: int

    @overload
    def __get__(self, features: None, owner: type) -> Self: ...
    @overload
    def __get__(self, features: Features, owner: type) -> bool: ...
    def __get__(self, features: Features | None, owner: type) -> Self | bool:
        return self if features is None else features.has(self)


class Features:
    """The features of one state format. `formats.py` describes what each format added.

    Most code runs only from `MIN_WORKING_FORMAT`, and needs no feature for an older format.
    """

    # For gossip and Raft sessions, which an older node needs in order to learn of an upgrade.
    gossiped_blockers = Feature(f.GOSSIPED_BLOCKERS)
    gossiped_circuits = Feature(f.GOSSIPED_CIRCUITS)
    skipped_configs = Feature(f.LEARNING_CONTROLS)
    session_limits = Feature(f.CHECKED_REPORTS)

    # For reading, restoring or recovering a stopped node's state, which can have any format.
    replica_tracking = Feature(f.REPLICA_TRACKING)
    result_codes = Feature(f.RESULT_CODES)
    checked_reports = Feature(f.CHECKED_REPORTS)
    stored_titles = Feature(f.STORED_TITLES)

    # Format 19.
    served_tests = Feature(f.SERVED_TESTS)
    deep_selfplay = Feature(f.DEEP_SELFPLAY)
    model_opponents = Feature(f.MODEL_OPPONENTS)

    is_newest = Feature(f.NEWEST)

    def __init__(self, state_format: int = 1) -> None:
        self._format = state_format

    def has(self, feature: Feature) -> bool:
        return self._format >= feature.since

    def require(self, command: f.CommandBase) -> None:
        """Raise `CommandError` if any part of a command needs a newer format."""
        f.require(command, self._format)
