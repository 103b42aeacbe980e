"""The line protocol between a node and its job processes.

A job process (`python -m ringrift.train.job`) reads one JSON `JobSpec` from stdin and writes a JSON
`JobLine` to stdout at least every five seconds. EOF on stdin means that the parent has exited; as
with SIGTERM, the job reports its partial results and stops. The last line is `Finished` or
`Failed`. A process that exits without either has crashed.
"""

from typing import Annotated, Any, Final, Literal

import msgspec

from ringrift.wire.check import Stage, StageResult

SHA256_LENGTH = 64
Sha256 = Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{64}$")]
RunId = Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{32}$")]
ENDLESS_GAMES = 10_000_000
"""The game count for a self-play job that runs until it is stopped."""
MIN_SERVER_PARALLEL_GAMES = 128
"""Minimum concurrent games per job when an inference server is used.

A GPU needs batches of at least 512 positions. This is estimated from FLOP counts, not measured.
"""
Positive = Annotated[int, msgspec.Meta(ge=1, le=ENDLESS_GAMES)]
Simulations = Annotated[int, msgspec.Meta(ge=2, le=4096)]
Threads = Annotated[int, msgspec.Meta(ge=1, le=256)]
Path = Annotated[str, msgspec.Meta(min_length=1, max_length=4096)]
Share = Annotated[float, msgspec.Meta(ge=0, le=1)]
Turns = Annotated[int, msgspec.Meta(ge=1, le=100)]
Temperature = Annotated[float, msgspec.Meta(ge=0, le=10)]
Weighting = Annotated[str, msgspec.Meta(max_length=32)]
Head = Literal["owner", "eliminations"]
ConfigName = Annotated[str, msgspec.Meta(pattern="^(hex8|square8|square19|hexagonal)_[234]p$")]

FailureCode = Literal["other", "gpu_unavailable", "gpu_out_of_memory", "gpu_full"]

# Other processes compare progress units, so these values must not change.
GAMES_UNIT: Final = "games"
SAMPLES_UNIT: Final = "rows"
FETCH_UNIT: Final = "files fetched"
EXPORT_UNIT, SHARDS_UNIT = "rows replayed", "shards replayed"
"""Progress units that a training job reports while it builds its dataset."""
COMPILING = "kernel groups compiled"
"""The progress unit while a job compiles kernels before starting its work."""
_UNIT_LABELS: Final = {
    SAMPLES_UNIT: "samples",
    EXPORT_UNIT: "samples loaded",
    SHARDS_UNIT: "shards loaded",
}


def format_unit(unit: str) -> str:
    """Return the display name of a progress unit."""
    return _UNIT_LABELS.get(unit, unit)


class Weights(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The content hash and local path of an input file, such as a model or shard."""

    sha256: Sha256
    path: Path


class _Job(msgspec.Struct, frozen=True, tag_field="kind", forbid_unknown_fields=True):
    config: ConfigName
    run_id: RunId


Preset = Literal[
    "scout",
    "scout32",
    "scout48",
    "scout64",
    "tiny",
    "tiny64",
    "v2",
    "v3",
    "v4",
    "v5",
    "v5-heavy",
    "v5-heavy-large",
]
"""A named network architecture. See docs/reference/networks.md for their sizes."""

SearchRule = Literal["halving", "best-first"]
"""How search allocates its simulations. See `train.search`."""

LookaheadVersion = Literal[1, 2]
"""A definition of the lookahead features. See `train.lookahead.features`."""

Teacher = Literal["heuristic-2", "heuristic-3"]
"""A baseline that can play warm-start games."""

UNTRAINED = "untrained"
"""The source of shards that were generated without a trained model."""


class SelfplayJob(_Job, frozen=True, tag="selfplay"):
    """Play games with tree search and write them as shards.

    Attributes:
        run_id: Unique to each process start, and the default random seed. A game's ID is `(run_id,
            n)`, where n counts finished games from 0.
        games: The number of games to finish, including resumed games.
        out_dir: The directory for the shards.
        weights: The self-play model. None uses random weights seeded by `run_id`.
        carry: A file of unfinished games, resumed at startup and written when the job stops.
            Without it, unfinished games are discarded.
        adopt: Additional carry files, left by jobs that will not resume.
        ongoing: Keep the batch full by starting new games until `games` have finished (a few more
            if several finish together), then carry over the rest.
        random_openings: The fraction of games that start with random turns.
        opening_turns: The maximum number of random opening turns per seat.
        sampled_turns: The number of initial turns per seat that sample the improved policy.
        temperature: The sampling temperature for those turns. 0 selects the best move.
        opponent: An optional model, or a baseline such as `heuristic-1`, that plays one seat.
        opponent_share: The fraction of games that include `opponent`.
        teacher: A baseline that plays every seat instead. Its moves become the policy targets.
        seed: Replaces `run_id` as the random seed.
        balanced_openings: Replace most random openings of several turns that favor one seat.
        branch_share: The fraction of finished games from which a new game branches at a close
            position. Games then also depend on `parallel_games`.
        shorten_decided: Use minimal search while one seat is almost certain to win.
        greedy: After the sampled turns, play the best searched choice regardless of root noise.
        reloadable: Report `ModelLoaded`, and switch to each `Weights` that arrives on stdin.
        recent_games_dir: Where to save a sample of finished games for display. Jobs can share it.
        rule: How the searches allocate their simulations.
    """

    games: Positive
    out_dir: Path
    weights: Weights | None = None
    threads: Threads = 1
    parallel_games: Positive = 32
    games_per_shard: Positive = 32
    full_simulations: Simulations = 32
    full_considered: Simulations = 16
    cheap_simulations: Simulations = 8
    cheap_considered: Simulations = 8
    full_fraction: Annotated[float, msgspec.Meta(gt=0, le=1)] = 0.25
    carry: Path | None = None
    adopt: tuple[Path, ...] = ()
    ongoing: bool = False
    random_openings: Share = 0.5
    opening_turns: Turns = 3
    sampled_turns: Annotated[int, msgspec.Meta(ge=0, le=1000)] = 2
    temperature: Temperature = 1.0
    opponent: Weights | Annotated[str, msgspec.Meta(max_length=64)] | None = None
    opponent_share: Share = 0.0
    teacher: Teacher | None = None
    seed: RunId | msgspec.UnsetType = msgspec.UNSET
    recent_games_dir: Path | None = None
    balanced_openings: bool = False
    branch_share: Share = 0.0
    shorten_decided: bool = False
    reloadable: bool = False
    greedy: bool = False
    rule: SearchRule = "halving"

    @property
    def opponent_name(self) -> str | None:
        """The opponent as game records name it, which is a baseline or a model's hash."""
        return self.opponent.sha256 if isinstance(self.opponent, Weights) else self.opponent


class Recipe(msgspec.Struct, frozen=True):
    """How a cluster trained a model, as recorded in the model's file.

    Attributes:
        version: The ringrift release.
        games: The self-play games behind the model, including those of its starting model.
        learning_rate: The rate of its training job, after scaling and feedback.
        settings: The cluster's `pipeline` and `promotion` settings, by name.
    """

    version: str
    games: Annotated[int, msgspec.Meta(ge=0, le=2**53)]
    learning_rate: float
    settings: dict[str, Any]


class TrainingJob(_Job, frozen=True, tag="training"):
    """Build a dataset from shards, train a model and publish it as a candidate.

    Attributes:
        shards: The input shards, oldest first.
        new_rows: The number of full-search samples that no earlier training job has seen.
        parent: The starting model. None uses `teacher`, or else random weights seeded by `run_id`.
        max_reuse: The maximum ratio of samples drawn to `new_rows`. The actual ratio is reported.
        window_rows: Train on the whole games that hold this many of the newest full-search samples.
        parent_state: The parent's optimizer state and raw weights. None starts a new optimizer.
        checkpoint_dir: Where checkpoints are saved and resumed from, bit for bit. None disables
            checkpoints.
        export_dir: A cache of exported shards that jobs can share. Defaults to `out_dir`.
        precision: bfloat16 is faster on supported hardware but not bitwise reproducible. `auto`
            uses it where supported, except for networks that the fused CPU kernels train faster.
        weighting: A strategy from `train.data.sampling.STRATEGIES`.
        source_elos: The Elo of each self-play model, by hash prefix, if `weighting` needs it.
        preset: The architecture, if there is no parent.
        lookahead: Add lookahead features to `preset`, if there is no parent.
        heads: The auxiliary heads, if there is no parent.
        dataset_bytes: The limit on the memory-mapped samples. The window is truncated to fit.
        checkpoint: This job's checkpoint from another node, used if there is no local one.
        fine_tune: Normalize with the parent's batch norm statistics, and leave them unchanged.
        max_seconds: Publish the model after training for this long, even if samples remain.
        lookahead_version: Raise the version of the model's lookahead features to this, if it has
            any. The parent's weights and optimizer state carry over.
        teacher: A model of another architecture, if there is no parent. The new network copies its
            weights if they fit, and otherwise imitates it before training on the samples.
        recipe: Stored in the model's file. It does not affect training.
    """

    out_dir: Path
    shards: tuple[Weights, ...]
    new_rows: Annotated[int, msgspec.Meta(ge=0)]
    parent: Weights | None = None
    threads: Threads = 1
    learning_rate: Annotated[float, msgspec.Meta(ge=0, le=1)] = 3e-3
    batch_size: Positive = 64
    max_reuse: Annotated[float, msgspec.Meta(gt=0, le=100)] = 4.0
    window_rows: Positive = 200_000
    parent_state: Weights | None = None
    checkpoint_dir: Path | None = None
    export_dir: Path | None = None
    precision: Literal["auto", "float32", "bfloat16"] = "float32"
    weighting: Weighting = "uniform"
    preset: Annotated[str, msgspec.Meta(max_length=32)] = "tiny"
    heads: tuple[Head, ...] = ("owner", "eliminations")
    dataset_bytes: Annotated[int, msgspec.Meta(ge=1)] = 4 << 30
    checkpoint: Weights | None = None
    source_elos: tuple[tuple[str, int], ...] = ()
    lookahead: bool = False
    fine_tune: bool = False
    max_seconds: Annotated[float, msgspec.Meta(gt=0)] | None = None
    lookahead_version: LookaheadVersion = 1
    teacher: Weights | None = None
    recipe: Recipe | None = None


class TransferJob(_Job, frozen=True, tag="transfer"):
    """Convert `source`, a model for `source_config`, to this job's configuration."""

    source: Weights
    source_config: ConfigName
    out_dir: Path
    threads: Threads = 1


INDEXED_SEED_PREFIX = "00000002"
"""The start of a seed whose listed games have openings that are derived from their index alone.

Other seeds keep the openings of release 0.3.0, so that all members of a panel play the same games
during an upgrade, and a certificate's seed identifies its games.
"""
UNDECIDED_SEED_PREFIX = "00000003"
"""Like `INDEXED_SEED_PREFIX`, without the openings that the first player can win in one turn."""
SERVED_SEED_PREFIX = "00000004"
"""Like `UNDECIDED_SEED_PREFIX`, for a panel whose test has a fixed length and is `served`."""


class EvaluationJob(_Job, frozen=True, tag="evaluation"):
    """Play a match in which `candidate` takes one seat and `opponent` takes the others.

    Each opening is played in every seat rotation. That block of games is one statistical sample.

    Attributes:
        opponent: A model, or a baseline's name and version.
        openings: The number of random openings.
        simulations: Simulations per move, without noise. 0 plays the policy's top move, and 1 is
            invalid.
        reverse: Give the opponent one seat and the candidate the others.
        seed: The seed for openings, shared by all parts of a match. Defaults to the run ID.
        first_opening: The first opening's number, for playing a match in parts.
        judge: A model used to filter out unbalanced openings.
        games: If given, play only these games, where game `opening * seats + seat` has the
            candidate in that seat. The result is then `GamesDone`.
        undecided_openings: Skip the openings that the first player can win in one turn. For
            `games`, the seed's prefix determines this instead.
        opponent_simulations: Replaces `simulations` for an opponent that is a model.
        served: Models use best-first search, and run their simulations per move on average. An
            opponent model also selects even openings with that search, instead of `judge`.
        move_ms: Models use best-first search for this CPU time per move on average, instead of
            simulations. Without `judge`, the openings are selected as for `served`.
        opponent_url: The move server that plays under the name `opponent`.
        details_path: A file for the `MatchDetails` of the result.
        record_games: Include the games' moves in those details.
    """

    candidate: Weights
    opponent: Weights | Annotated[str, msgspec.Meta(max_length=64)]
    openings: Annotated[int, msgspec.Meta(ge=1, le=10_000)] = 20
    simulations: Annotated[int, msgspec.Meta(ge=0, le=4096)] = 32
    threads: Threads = 1
    reverse: bool = False
    seed: Annotated[str, msgspec.Meta(max_length=64)] = ""
    first_opening: Annotated[int, msgspec.Meta(ge=0, le=1_000_000)] = 0
    judge: Weights | None = None
    games: tuple[Annotated[int, msgspec.Meta(ge=0, le=1_000_000)], ...] = ()
    undecided_openings: bool = True
    opponent_simulations: Annotated[int, msgspec.Meta(ge=0, le=4096)] | None = None
    served: bool = False
    move_ms: Annotated[float, msgspec.Meta(gt=0)] | None = None
    opponent_url: str | None = None
    details_path: Path | None = None
    record_games: bool = False


JobSpec = SelfplayJob | TrainingJob | TransferJob | EvaluationJob
"""The jobs of work items."""


class CheckWorkload(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The self-play that a check measures, and the network that a GPU would run for it."""

    selfplay: SelfplayJob
    preset: Preset


class CheckJob(
    msgspec.Struct, frozen=True, tag="check", tag_field="kind", forbid_unknown_fields=True
):
    """Run stages of the known-answer check until one fails, and report each as a `StageResult`.

    The stage `variants` also runs `worker_jobs`, which the node has built from work items.
    """

    stages: tuple[Stage, ...]
    threads: Threads = 1
    workload: CheckWorkload | msgspec.UnsetType = msgspec.UNSET
    worker_jobs: dict[str, JobSpec] | msgspec.UnsetType = msgspec.UNSET


class Progress(msgspec.Struct, frozen=True, tag="progress", tag_field="line"):
    """A job's progress: `done` of `total` in `unit`, at `rate` units per second."""

    done: int
    total: int
    unit: str
    rate: float | None
    metrics: dict[str, float] = msgspec.field(default_factory=dict[str, float], name="figures")


class Heartbeat(msgspec.Struct, frozen=True, tag="heartbeat", tag_field="line"):
    """A liveness signal, sent at least every five seconds when there is no other output."""


class ModelLoaded(msgspec.Struct, frozen=True, tag="model_loaded", tag_field="line"):
    """A reloadable self-play job now plays with this model, which is the source of later shards."""

    sha256: Sha256


GpuFeature = Literal["graphs", "bfloat16", "multi_gpu"]
"""An optional GPU feature. Without it, jobs use eager mode, float32 or a single GPU."""


class GpuFallback(msgspec.Struct, frozen=True, tag="gpu_fallback", tag_field="line"):
    """A job failed with a GPU feature and succeeded without it."""

    feature: GpuFeature
    reason: str


class ShardQuality(
    msgspec.Struct, frozen=True, forbid_unknown_fields=True, array_like=True, gc=False
):
    """Measurements of a shard's value as training data.

    Attributes:
        simulations: The mean simulations per full search, or None if there was none.
        entropy: The normalized entropy of full-search policies, from 0 (deterministic) to 1
            (uniform), or None if there was no full search.
        repeated: Decisions whose position another game in the shard reached by the same moves.
    """

    simulations: Annotated[float, msgspec.Meta(ge=0, le=1e6)] | None
    entropy: Share | None
    repeated: Annotated[int, msgspec.Meta(ge=0, le=2**53)]


VICTORY_TYPES: Final = ("elimination", "territory", "lps_rounds", "last_survivor", "stalemate")
_VICTORY_LABELS: Final = {"lps_rounds": "last player standing", "last_survivor": "last survivor"}
GameCount = Annotated[int, msgspec.Meta(ge=0, le=ENDLESS_GAMES)]


def format_victory(name: str) -> str:
    """Return a victory type's name as the rules give it."""
    return _VICTORY_LABELS.get(name, name)


class GameStats(msgspec.Struct, frozen=True, forbid_unknown_fields=True, array_like=True, gc=False):
    """How the games in a shard ended.

    Attributes:
        seat_wins: Wins per seat, in games that began at the standard start without a baseline.
        victories: Games per victory type, in the order of `VICTORY_TYPES`.
        moves: Total moves without forced passes, which make up about half of a game's record.
    """

    seat_wins: Annotated[tuple[GameCount, ...], msgspec.Meta(min_length=2, max_length=4)]
    victories: Annotated[tuple[GameCount, ...], msgspec.Meta(max_length=8)]
    moves: Annotated[int, msgspec.Meta(ge=0, le=2**53)] | None = None


MAX_SHARD_CHOICES = 8_000_000
"""Policy entries, of 10 bytes each, that fill a shard. Large boards have many per decision."""
SHORT_BATCH_S = 0.01
"""The limit on an inference batch while a match shares the GPU, because the match waits for it."""
MAX_SHARD_S = 160.0
"""The longest time for which an ongoing job keeps finished games before it writes a shard."""


class ShardWritten(msgspec.Struct, frozen=True, tag="shard", tag_field="line"):
    """A completed shard with `games` consecutive games of a run, starting at `first_game`.

    Attributes:
        cpu_seconds: The job's CPU time since its previous shard, if it was measured.
        gpu_seconds: The inference server's time on the job's positions in the same period.
    """

    path: str
    sha256: Sha256
    bytes: int
    run_id: RunId
    first_game: int
    games: int
    decisions: int
    full_rows: int
    steps: int
    cpu_seconds: float | None = None
    gpu_seconds: float = 0.0


class SelfplayDone(msgspec.Struct, frozen=True, tag="selfplay", tag_field="of"):
    """The totals of a self-play job. Its shards are reported separately.

    `carried` counts the unfinished games saved in the carry file.
    """

    games: int
    decisions: int
    seconds: float
    carried: int = 0


class TrainingDone(msgspec.Struct, frozen=True, tag="training", tag_field="of"):
    """A trained candidate and its training statistics.

    Attributes:
        dataset_sha256: Identifies the games in the dataset.
        rows: The number of samples in the dataset.
        reuse: Samples drawn per new full-search sample.
        state_path: The optimizer state, which the next training job takes as `parent_state`.
        loss_spikes: The number of steps whose loss was far above the running mean.
        holdout_target_entropy: The entropy of the policy targets in validation, which is the
            lowest possible validation policy loss.
    """

    path: str
    sha256: Sha256
    bytes: int
    dataset_sha256: Sha256
    rows: int
    rows_drawn: int
    steps: int
    reuse: float
    policy_loss: float
    value_loss: float
    holdout_policy_loss: float | None
    holdout_value_loss: float | None
    parameters_changed: bool
    seconds: float
    state_path: str | None = None
    state_sha256: Sha256 | None = None
    state_bytes: int | None = None
    loss_spikes: int = 0
    holdout_target_entropy: float | None = None


class TransferDone(msgspec.Struct, frozen=True, tag="transfer", tag_field="of"):
    """The weights file of a transferred model."""

    path: str
    sha256: Sha256
    bytes: int


class EvaluationDone(msgspec.Struct, frozen=True, tag="evaluation", tag_field="of"):
    """The result of a match of `len(blocks) * rotations` games.

    Attributes:
        blocks: The single-seat player's wins from each opening. That player is the candidate, or
            the opponent if `reverse` is set.
        rotations: The number of games per opening.
        distinct_games: The number of distinct final positions. Below 90%, the match is invalid.
        openings: Each opening's symmetry-invariant hash, as 16 hex digits.
        finals: The hashes of the final positions from each opening, as 16 hex digits.
        unbalanced_openings: The number of openings for which the judge rejected every attempt.
    """

    opponent: str
    blocks: tuple[int, ...]
    rotations: int
    distinct_openings: int
    distinct_games: int
    seconds: float
    reverse: bool = False
    first_opening: int = 0
    openings: tuple[str, ...] = ()
    finals: tuple[tuple[str, ...], ...] = ()
    unbalanced_openings: int = 0


class GamesDone(msgspec.Struct, frozen=True, tag="games", tag_field="of"):
    """The results of the games that an evaluation job lists.

    Attributes:
        wins: Whether the candidate won each game, in the order of the job's list.
        distinct_openings: The number of distinct openings.
        distinct_games: The number of distinct final positions.
    """

    wins: tuple[bool, ...]
    distinct_openings: int
    distinct_games: int
    seconds: float


class Finished(msgspec.Struct, frozen=True, tag="finished", tag_field="line"):
    """The job succeeded. `partial` is true if it was stopped early and has partial results."""

    result: SelfplayDone | TrainingDone | TransferDone | EvaluationDone | GamesDone | None
    partial: bool = False


class Failed(msgspec.Struct, frozen=True, tag="failed", tag_field="line", omit_defaults=True):
    """The job failed without producing a result.

    Attributes:
        reason: The error message, for display.
        code: The failure category, for programs.
        gpu: The affected `CUDA_VISIBLE_DEVICES` entry, if `code` is `gpu_unavailable`.
    """

    reason: str
    code: FailureCode = "other"
    gpu: str | None = None


JobLine = (
    Progress
    | Heartbeat
    | ShardWritten
    | ModelLoaded
    | GpuFallback
    | StageResult
    | Finished
    | Failed
)
