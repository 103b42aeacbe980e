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
    def __get__(self, features: "Features", owner: type) -> bool: ...
    def __get__(self, features: "Features | None", owner: type) -> Self | bool:
        return self if features is None else features.has(self)


class Features:
    """The features of one state format. `formats.py` describes what each format added.

    Features are grouped by the first released format that has them; format 1 has none. Each keeps
    its exact format, because an upgrade passes through every format, one log entry at a time.
    """

    # Format 9, released in the second build of 0.1.0.
    partial_matches = Feature(f.PARTIAL_MATCHES)
    lost_files = Feature(f.LOST_FILES)
    replica_tracking = Feature(f.REPLICA_TRACKING)
    retirement = Feature(f.REPLICA_TRACKING)
    cluster_settings = Feature(f.REPLICA_TRACKING)
    gossiped_blockers = Feature(f.GOSSIPED_BLOCKERS)
    cpu_fallback = Feature(f.CPU_FALLBACK)
    shard_quality = Feature(f.SHARD_QUALITY)
    architecture_names = Feature(f.ARCHITECTURE_NAMES)
    warm_starts = Feature(f.WARM_STARTS)
    preset_selection = Feature(f.PRESET_SELECTION)
    exit_reasons = Feature(f.EXIT_REASONS)
    gossiped_circuits = Feature(f.GOSSIPED_CIRCUITS)
    small_board_lookahead = Feature(f.LOOKAHEAD_MODELS)
    search_tuning = Feature(f.LOOKAHEAD_MODELS)

    # Format 14, released in 0.2.0.
    rollback = Feature(f.SAFE_OPERATIONS)
    delayed_retirement = Feature(f.SAFE_OPERATIONS)
    departures = Feature(f.SAFE_OPERATIONS)
    boot_locations = Feature(f.SAFE_OPERATIONS)
    result_codes = Feature(f.RESULT_CODES)
    job_options = Feature(f.LEARNING_CONTROLS)
    job_statistics = Feature(f.LEARNING_CONTROLS)
    large_board_lookahead = Feature(f.LEARNING_CONTROLS)
    large_board_matches = Feature(f.LEARNING_CONTROLS)
    model_transfer = Feature(f.LEARNING_CONTROLS)
    rating_matches = Feature(f.LEARNING_CONTROLS)
    resumable_matches = Feature(f.LEARNING_CONTROLS)
    skipped_configs = Feature(f.LEARNING_CONTROLS)
    training_tracks = Feature(f.GPU_MODELS)
    measured_speeds = Feature(f.GPU_MODELS)
    lookahead_trunks = Feature(f.GPU_MODELS)
    panels = Feature(f.PANELS)

    # Format 15, released in 0.3.0.
    checked_reports = Feature(f.CHECKED_REPORTS)
    session_limits = Feature(f.CHECKED_REPORTS)
    panel_refills = Feature(f.PANEL_REFILLS)
    endorsements = Feature(f.ENDORSEMENTS)
    evidence_files = Feature(f.EVIDENCE_FILES)
    fine_tuning = Feature(f.FINE_TUNING)
    builtin_models = Feature(f.FINE_TUNING)
    small_gains = Feature(f.SMALL_GAINS)
    rating_anchors = Feature(f.RATING_ANCHORS)
    recorded_actions = Feature(f.RECORDED_ACTIONS)

    # Format 16, released in 0.4.0.
    known_answers = Feature(f.KNOWN_ANSWERS)
    excused_absences = Feature(f.EXCUSED_ABSENCES)
    cpu_champions = Feature(f.CPU_CHAMPIONS)
    shard_costs = Feature(f.SHARD_COSTS)
    concurrent_tracks = Feature(f.CONCURRENT_TRACKS)
    indexed_openings = Feature(f.INDEXED_OPENINGS)

    # Format 17, released in 0.5.0.
    target_entropy = Feature(f.TARGET_ENTROPY)
    builtin_opponent = Feature(f.BUILTIN_OPPONENT)
    titles = Feature(f.TITLES)
    undecided_openings = Feature(f.UNDECIDED_OPENINGS)
    lookahead_version_2 = Feature(f.LOOKAHEAD_VERSION_2)

    # Format 18, released in 0.6.0.
    stored_titles = Feature(f.STORED_TITLES)
    inherited_weights = Feature(f.INHERITED_WEIGHTS)
    training_threads = Feature(f.TRAINING_THREADS)
    growth_trials = Feature(f.GROWTH_TRIALS)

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

    def describe_missing(self, feature: Feature) -> str:
        """Return the end of an error message that begins with "X needs"."""
        return (
            f"format {feature.since}, but the cluster uses state format {self._format}. "
            "Upgrade every node first"
        )
