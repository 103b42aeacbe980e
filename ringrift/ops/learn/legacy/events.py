"""The events in a journal. Their tags and fields are a frozen file format.

`at_s` is the run's elapsed time in seconds, summed over restarts and independent of the number of
cores. In field names, "rows" are training samples.
"""

from typing import Annotated, Literal

import msgspec

from ringrift.wire.job import ConfigName, Head, Sha256, Share, Simulations, Teacher, Turns
from ringrift.wire.work_kinds import Kind

Stage = Kind


class Settings(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Run settings, fixed when the run is created.

    `heads`, `random_openings` and `opening_turns` are part of the format but have no effect.

    Attributes:
        warm_start: Baseline whose games train the first model, if any.
        preset: Architecture of the first model. If empty, it is chosen for the board.
        first_rows: Lower limit on the new full-search samples required per training job.
        most_rows: Upper limit on the new full-search samples required per training job.
        rows_share: Required new samples as a fraction of all full-search samples so far.
    """

    config: ConfigName
    seed: int = 0
    warm_start: Teacher | Literal[""] = ""
    preset: str = ""
    heads: tuple[Head, ...] = ("owner", "eliminations")
    learning_rate: Annotated[float, msgspec.Meta(ge=0, le=1)] = 3e-3
    batch_size: Annotated[int, msgspec.Meta(ge=1)] = 128
    reuse: Annotated[float, msgspec.Meta(gt=0, le=100)] = 3.0
    first_rows: Annotated[int, msgspec.Meta(ge=1)] = 1_500
    most_rows: Annotated[int, msgspec.Meta(ge=1)] = 40_000
    rows_share: Annotated[float, msgspec.Meta(gt=0, le=1)] = 0.1
    parallel_games: Annotated[int, msgspec.Meta(ge=1)] = 64
    games_per_shard: Annotated[int, msgspec.Meta(ge=1)] = 32
    full_simulations: Simulations = 12
    full_considered: Simulations = 6
    cheap_simulations: Simulations = 4
    cheap_considered: Simulations = 2
    full_fraction: Annotated[float, msgspec.Meta(gt=0, le=1)] = 1.0
    random_openings: Share = 0.5
    opening_turns: Turns = 3
    evaluation_share: Annotated[float, msgspec.Meta(ge=0, le=0.5)] = 0.07
    evaluation_simulations: Simulations = 32
    gate_openings: Annotated[int, msgspec.Meta(ge=20)] = 20


class RunCreated(msgspec.Struct, frozen=True, tag="founded"):
    """The run was created by the given ringrift `version`."""

    settings: Settings
    version: str


class JobStarted(msgspec.Struct, frozen=True, tag="started"):
    """A job process is about to start. `number` counts the job starts in this run."""

    number: int
    stage: Stage
    at_s: float


class ShardAdded(msgspec.Struct, frozen=True, tag="kept"):
    """A shard was committed, and its games now count towards the totals."""

    sha256: Sha256
    bytes: int
    run_id: str
    first_game: int
    games: int
    decisions: int
    full_rows: int
    steps: int
    generator: Sha256 | None
    at_s: float


class TrainingStarted(msgspec.Struct, frozen=True, tag="fitting"):
    """A training job started on the run's first `seen_rows` full-search samples.

    If the job is restarted, it uses the same samples.
    """

    seen_rows: int
    at_s: float


class TrainingFinished(msgspec.Struct, frozen=True, tag="trained"):
    """A training job published a candidate. `seen_rows` is as in `TrainingStarted`."""

    sha256: Sha256
    state_sha256: Sha256 | None
    parent: Sha256 | None
    seen_rows: int
    rows: int
    rows_drawn: int
    reuse: float
    policy_loss: float
    value_loss: float
    holdout_policy_loss: float | None
    holdout_value_loss: float | None
    seconds: float
    at_s: float


class MatchPlayed(msgspec.Struct, frozen=True, tag="matched"):
    """Part of a match was played against `opponent`, a baseline name or model hash.

    `openings` and `finals` are position hashes, as in `wire.job.EvaluationDone`.
    """

    candidate: Sha256
    opponent: str
    first_opening: int
    blocks: tuple[int, ...]
    rotations: int
    openings: tuple[str, ...]
    finals: tuple[tuple[str, ...], ...]
    simulations: int
    seconds: float
    at_s: float


class PromotionDecided(msgspec.Struct, frozen=True, tag="ruled"):
    """A promotion decision was made. Each check is (name, required, actual, passed)."""

    candidate: Sha256
    decision: Literal["promoted", "rejected", "undecided"]
    against: Sha256 | None
    checks: tuple[tuple[str, str, str, bool | None], ...]
    at_s: float
    reason: str = ""


class MatchFailed(msgspec.Struct, frozen=True, tag="unplayed"):
    """A candidate's match failed and will not be retried."""

    candidate: Sha256
    opponent: str
    reason: str
    at_s: float


class TrainingFailed(msgspec.Struct, frozen=True, tag="unfit"):
    """A training job failed. Resuming the run retries the job with a different sample order."""

    reason: str
    at_s: float


class ShardLost(msgspec.Struct, frozen=True, tag="lost"):
    """A committed shard is missing or damaged, and its games no longer count."""

    sha256: Sha256
    at_s: float


class RolledBack(msgspec.Struct, frozen=True, tag="rolled_back"):
    """Training restarts from the champion because newer models regressed."""

    champion: Sha256
    reason: str
    at_s: float


class CpuTimeUsed(msgspec.Struct, frozen=True, tag="worked"):
    """Core-seconds spent on a stage since its previous `CpuTimeUsed` event."""

    stage: Stage
    core_seconds: float
    at_s: float


Event = (
    RunCreated
    | JobStarted
    | ShardAdded
    | ShardLost
    | TrainingStarted
    | TrainingFinished
    | TrainingFailed
    | MatchPlayed
    | MatchFailed
    | PromotionDecided
    | RolledBack
    | CpuTimeUsed
)
