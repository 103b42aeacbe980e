"""Work items, payloads, outcomes and claims.

An item is pending, claimed by exactly one node, or finished (completed, failed or cancelled). The
log index that granted a claim is its fencing token, and commands with a stale token are refused.
Repeating a successful completion is harmless.
"""

from collections.abc import Sequence
from operator import add
from typing import Annotated, Literal, get_args

import msgspec
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from ringrift.cluster.state.formats import LARGE_QUEUES, REPLICA_TRACKING, Actor
from ringrift.cluster.state.messages import Text
from ringrift.stats.scores import build_histogram
from ringrift.wire.job import (
    SHA256_LENGTH,
    ConfigName,
    EvaluationDone,
    Positive,
    Preset,
    RunId,
    SearchRule,
    SelfplayDone,
    Sha256,
    Share,
    Simulations,
    Teacher,
    Temperature,
    TrainingDone,
    Weighting,
)
from ringrift.wire.panels import GameNumbers, Task, TaskResult, Terms
from ringrift.wire.work_kinds import Kind as Kind

WorkState = Literal["pending", "claimed", "completed", "failed", "cancelled"]
WORK_STATES: tuple[WorkState, ...] = get_args(WorkState)
Opponent = Annotated[str, msgspec.Meta(min_length=1, max_length=64)]
ArchitectureName = Annotated[str, msgspec.Meta(max_length=64)]
Count = Annotated[int, msgspec.Meta(ge=0, le=2**53)]
SourceElo = tuple[Annotated[str, msgspec.Meta(max_length=12)], int]

MAX_LIVE_ITEMS = 1_000
MAX_LIVE_ITEMS_V3 = 5_000
MAX_LIVE_ITEMS_V15 = 20_000
"""Limits on pending plus claimed items, from state formats 1, 3 and 15.

Each busy slot holds an item, so this also limits the number of usable slots. Fifty nodes with 256
slots each hold 12,800 items, which take about 2 MiB.
"""
MAX_PENDING: dict[Kind, int] = {"selfplay": 100, "training": 50, "evaluation": 50}
"""Limits on pending items per kind. Requeued items may exceed them.

They do not grow with the cluster, because every claim visits every pending item, and the leader
replaces claimed items within a controller round.
"""
MAX_ITEMS = 10_000
MAX_ITEMS_V15 = 30_000
"""Limits on all items, including finished items until they are evicted, from formats 1 and 15."""
MAX_TRAINING_SHARDS = 1_500
"""Limit on shards per training item: about 100 KiB of hashes, which fits in one command."""

MIN_MATCH_OPENINGS = 20
"""Length of the shortest match that counts in a promotion decision."""

RATING_PREFIX = "rating:"
"""Prefix that distinguishes a rating match from a promotion match in `Model.matches`."""

MAX_DEPENDENCIES = 16
MAX_EXCLUDED = 8
"""Maximum length of an item's exclusion list, which keeps the most recent failures."""


def live_item_limit(state_format: int) -> int:
    """Return the limit on pending plus claimed items in a state format."""
    if state_format >= LARGE_QUEUES:
        return MAX_LIVE_ITEMS_V15
    return MAX_LIVE_ITEMS if state_format < REPLICA_TRACKING else MAX_LIVE_ITEMS_V3


def total_item_limit(state_format: int) -> int:
    """Return the limit on items of any state in a state format."""
    return MAX_ITEMS if state_format < LARGE_QUEUES else MAX_ITEMS_V15


Track = Annotated[str, msgspec.Meta(min_length=1, max_length=32)]
MAIN_TRACK = ""
GPU_TRACK = "gpu"
GROWTH_TRACK = "growth"
"""Names of the built-in training tracks. See `pipeline.tracks`."""

TRAINING_PRIORITY = 100
EVALUATION_PRIORITY = 80
RATING_PRIORITY = 60
SELFPLAY_PRIORITY = 50


class SelfplayOptions(
    msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True, gc=False
):
    """Optional settings of a self-play item. The fields match `wire.job.SelfplayJob`.

    `rule` needs format 19. Without it, the search is sequential halving.
    """

    temperature: Temperature = 1.0
    opponent: Opponent | None = None
    opponent_share: Share = 0.0
    rule: SearchRule | UnsetType = UNSET


class SelfplayWork(
    msgspec.Struct,
    frozen=True,
    tag="selfplay",
    tag_field="kind",
    forbid_unknown_fields=True,
    gc=False,
    array_like=True,
):
    """A request to play `games` self-play games.

    `weights` is set to the self-play model when the item is claimed. If it is None, `teacher` plays
    warm-start games (format 6), or else an untrained network plays. The other fields match
    `wire.job.SelfplayJob`; the worker adds the paths and run ID.
    """

    games: Positive
    parallel_games: Positive
    games_per_shard: Positive
    full_simulations: Simulations
    full_considered: Simulations
    cheap_simulations: Simulations
    cheap_considered: Simulations
    full_fraction: float
    weights: Sha256 | None = None
    teacher: Teacher | UnsetType | None = UNSET
    options: SelfplayOptions | UnsetType = UNSET

    def with_options(self, options: SelfplayOptions) -> SelfplayWork:
        """Return a copy with `options` set, which requires state format 12."""
        return replace(self, teacher=self.teacher or None, options=options)

    @property
    def rule(self) -> SearchRule:
        return (self.options and self.options.rule) or "halving"

    @property
    def opponent_model(self) -> str | None:
        """The opponent's hash, if the opponent is a model."""
        opponent = self.options.opponent if self.options else None
        return opponent if opponent is not None and len(opponent) == SHA256_LENGTH else None

    @property
    def active_teacher(self) -> Teacher | None:
        """The baseline that plays warm-start games, or None if a network plays."""
        return None if self.teacher is UNSET or self.weights is not None else self.teacher


class TrainingWork(
    msgspec.Struct,
    frozen=True,
    tag="training",
    tag_field="kind",
    forbid_unknown_fields=True,
    gc=False,
    array_like=True,
):
    """A request to train a candidate. Fields not listed here match `wire.job.TrainingJob`.

    Attributes:
        shards: The training window, oldest first.
        parent: The model to continue from, or None to start from scratch.
        games_seen, rows_seen: The configuration's game and sample totals when the item was queued.
        parent_state: The optimizer state to resume from, or None to reset the optimizer.
        rollback: Why `parent` is the champion instead of the newest model, if it is.
        preset: The architecture to create if there is no parent (format 7). With a parent, the new
            network copies or imitates that model (format 18).
        weighting: The sample weighting strategy (format 12). The default is uniform.
        source_elos: The Elo of each self-play model in the window, by the first 12 characters of
            its hash, if `weighting` needs it (format 12).
        track: The job's track, unless it is the main track (format 13).
        fine_tune: Whether the job keeps the parent's normalization statistics (format 15).
    """

    shards: Annotated[tuple[Sha256, ...], msgspec.Meta(min_length=1, max_length=1_500)]
    parent: Sha256 | None
    new_rows: Count
    games_seen: Count
    rows_seen: Count
    learning_rate: float
    batch_size: Positive
    max_reuse: float
    window_rows: Positive
    parent_state: Sha256 | None = None
    rollback: Annotated[str, msgspec.Meta(max_length=200)] | None = None
    preset: Preset | UnsetType | None = UNSET
    weighting: Weighting | UnsetType = UNSET
    source_elos: Annotated[tuple[SourceElo, ...], msgspec.Meta(max_length=1_500)] | UnsetType = (
        UNSET
    )
    track: Track | UnsetType | None = UNSET
    fine_tune: bool | UnsetType = UNSET

    def with_fine_tuning(self) -> TrainingWork:
        """Return a copy with `fine_tune` set, which requires state format 15."""
        return replace(self.with_track(self.track or None), fine_tune=True)

    def with_track(self, track: str | None) -> TrainingWork:
        """Return a copy with `track` set, which requires state format 13."""
        weighted = self.with_weighting(self.weighting or "uniform")
        return replace(weighted, source_elos=self.source_elos or (), track=track)

    def with_weighting(self, weighting: str) -> TrainingWork:
        """Return a copy with `weighting` set, which requires state format 12."""
        return replace(self, preset=self.preset or None, weighting=weighting)


class TransferWork(
    msgspec.Struct,
    frozen=True,
    tag="transfer",
    tag_field="kind",
    forbid_unknown_fields=True,
    gc=False,
    array_like=True,
):
    """A request to convert another configuration's model into a candidate (format 12).

    Transfers are queued as training work, because they also produce a configuration's next model.

    Attributes:
        source: The model to convert.
        source_config: The configuration that `source` belongs to.
        by: The member or controller that requested the transfer.
    """

    source: Sha256
    source_config: ConfigName
    by: Actor


class PanelTask(msgspec.Struct, frozen=True, forbid_unknown_fields=True, gc=False, array_like=True):
    """The `number`-th task of a panel's stage: the `games` of the match with this `seed`."""

    stage: Count
    number: Count
    seed: RunId
    games: GameNumbers


class EqualTime(msgspec.Struct, frozen=True, forbid_unknown_fields=True, gc=False, array_like=True):
    """The simulations per move that two architectures search in the same time (format 17)."""

    candidate: Simulations
    opponent: Simulations


class EvaluationWork(
    msgspec.Struct,
    frozen=True,
    tag="evaluation",
    tag_field="kind",
    forbid_unknown_fields=True,
    gc=False,
    array_like=True,
):
    """A request to play `candidate` against a versioned baseline name or a model hash.

    Attributes:
        openings: Number of openings to play. Before format 12, at least `MIN_MATCH_OPENINGS`.
        error: The error rate of a sequential test in format 1. Jobs ignore it.
        first_opening: Offset of this chunk in a longer match, whose results accumulate.
        rating: How a rating match was requested (format 12). It has its own openings, is recorded
            separately from the pair's promotion match, and never affects a verdict.
        task: The panel task to play (format 14). Its result counts only once the panel agrees.
    """

    candidate: Sha256
    opponent: Opponent
    openings: Annotated[int, msgspec.Meta(ge=1, le=10_000)]
    simulations: Simulations | EqualTime
    error: Annotated[float, msgspec.Meta(gt=0, lt=0.5)] | None = None
    first_opening: Annotated[int, msgspec.Meta(ge=0, le=1_000_000)] | UnsetType = UNSET
    rating: Literal["automatic", "manual"] | UnsetType | None = UNSET
    task: PanelTask | UnsetType = UNSET

    @staticmethod
    def for_task(terms: Terms, stage: int, number: int, tasks: Sequence[Task]) -> EvaluationWork:
        """Return the payload for the `number`-th of a stage's tasks."""
        games = tasks[number].list_games(terms)
        simulations = terms.simulations
        if terms.champion_simulations and tasks[number].opponent == terms.champion:
            simulations = EqualTime(simulations, terms.champion_simulations)
        return EvaluationWork(
            candidate=terms.candidate,
            opponent=tasks[number].opponent,
            openings=max(1, -(-len(games) // terms.seats)),
            simulations=simulations,
            first_opening=0,
            rating=None,
            task=PanelTask(stage, number, terms.seed, games),
        )

    @property
    def budgets(self) -> tuple[int, int]:
        """The simulations per move of the candidate and of the opponent."""
        if isinstance(self.simulations, EqualTime):
            return self.simulations.candidate, self.simulations.opponent
        return self.simulations, self.simulations

    @property
    def has_model_opponent(self) -> bool:
        """Whether the opponent is a model's hash, and not a baseline's name."""
        return len(self.opponent) == len(self.candidate)

    @property
    def match_key(self) -> str:
        """The key of this match's result in `Model.matches`."""
        return RATING_PREFIX + self.opponent if self.rating else self.opponent

    def skip_openings(self, played: int) -> EvaluationWork:
        """Return the work that remains after the first `played` openings."""
        first_opening = (self.first_opening or 0) + played
        return replace(self, openings=self.openings - played, first_opening=first_opening)


Payload = SelfplayWork | TrainingWork | TransferWork | EvaluationWork


class SelfplayOutcome(
    msgspec.Struct, frozen=True, tag="selfplay", tag_field="kind", gc=False, array_like=True
):
    """The totals of a self-play item. Its shards are registered separately."""

    games: Count
    decisions: Count
    seconds: float

    @staticmethod
    def from_result(done: SelfplayDone) -> SelfplayOutcome:
        return SelfplayOutcome(done.games, done.decisions, done.seconds)


class TrainingOutcome(
    msgspec.Struct, frozen=True, tag="training", tag_field="kind", gc=False, array_like=True
):
    """A trained model's hash, file size and training metrics.

    `state` is the hash of the optimizer state. `architecture` is the description produced by
    `train.base.header` (format 6). `loss_spikes` counts the steps with an anomalous loss (format
    12). The state machine copies `track` from the work item (format 13). It is None only as padding
    before `holdout_target_entropy` (format 17).
    """

    model: Sha256
    bytes: Count
    dataset: Sha256
    rows: Count
    rows_drawn: Count
    steps: Count
    reuse: float
    policy_loss: float
    value_loss: float
    holdout_policy_loss: float | None
    holdout_value_loss: float | None
    parameters_changed: bool
    seconds: float
    state: Sha256 | None = None
    architecture: ArchitectureName | UnsetType | None = UNSET
    loss_spikes: Count | UnsetType = UNSET
    track: Track | UnsetType | None = UNSET
    holdout_target_entropy: float | UnsetType | None = UNSET

    def with_track(self, track: str) -> TrainingOutcome:
        """Return the outcome for a track. The main track is omitted unless a field follows it."""
        padding = UNSET if self.holdout_target_entropy is UNSET else None
        return replace(self, track=track or padding)

    @staticmethod
    def from_result(done: TrainingDone) -> TrainingOutcome:
        return TrainingOutcome(
            model=done.sha256,
            bytes=done.bytes,
            dataset=done.dataset_sha256,
            rows=done.rows,
            rows_drawn=done.rows_drawn,
            steps=done.steps,
            reuse=done.reuse,
            policy_loss=done.policy_loss,
            value_loss=done.value_loss,
            holdout_policy_loss=done.holdout_policy_loss,
            holdout_value_loss=done.holdout_value_loss,
            parameters_changed=done.parameters_changed,
            seconds=done.seconds,
            state=done.state_sha256,
        )


class TransferOutcome(
    msgspec.Struct, frozen=True, tag="transfer", tag_field="kind", gc=False, array_like=True
):
    """A transferred model's hash, file size and architecture."""

    model: Sha256
    bytes: Count
    architecture: ArchitectureName | None


class EvaluationOutcome(
    msgspec.Struct, frozen=True, tag="evaluation", tag_field="kind", gc=False, array_like=True
):
    """A match result. `histogram[k]` counts openings in which the candidate won k rotations.

    `early` means that a test could stop the match, which biases the score away from even.
    """

    histogram: Annotated[tuple[Count, ...], msgspec.Meta(min_length=3, max_length=5)]
    distinct_openings: Count
    distinct_games: Count
    seconds: float
    early: bool = False

    @staticmethod
    def from_result(done: EvaluationDone) -> EvaluationOutcome:
        """Convert a job result. Raise `ValueError` if a block has more wins than rotations."""
        return EvaluationOutcome(
            build_histogram(done.blocks, done.rotations),
            done.distinct_openings,
            done.distinct_games,
            done.seconds,
        )

    def plus(self, chunk: EvaluationOutcome) -> EvaluationOutcome:
        """Merge another chunk of the same match and return the combined result.

        Chunks never share openings. Duplicate games are detected only within a chunk.
        """
        return type(chunk)(
            tuple(map(add, self.histogram, chunk.histogram, strict=False)),
            self.distinct_openings + chunk.distinct_openings,
            self.distinct_games + chunk.distinct_games,
            self.seconds + chunk.seconds,
            early=self.early or chunk.early,
        )


class EqualTimeOutcome(EvaluationOutcome, frozen=True, tag="equal-time"):
    """The stored result of a match at `EqualTime`, which is not on the scale of the ratings."""


class ServedOutcome(EvaluationOutcome, frozen=True, tag="served"):
    """The stored result of two models from even openings, whose leads are larger (format 19)."""


Outcome = SelfplayOutcome | TrainingOutcome | TransferOutcome | EvaluationOutcome | TaskResult


class Needs(msgspec.Struct, frozen=True, forbid_unknown_fields=True, gc=False, array_like=True):
    """The hardware that an item requires.

    Attributes:
        gflop: Its estimated arithmetic, which a node must finish within the timeout (format 13).
        gpu_memory_bytes: The GPU memory that it needs on a node with a GPU (format 13).
    """

    gpu: bool = False
    memory_bytes: Count = 0
    gflop: Count | UnsetType = UNSET
    gpu_memory_bytes: Count | UnsetType = UNSET

    @property
    def is_large(self) -> bool:
        """Whether the item's model is too large for some nodes."""
        return self.gpu or self.gflop is not UNSET

    def __repr__(self) -> str:
        # The audit log stores this text, so unset fields must not appear in it.
        values = ((name, getattr(self, name)) for name in self.__struct_fields__)
        return f"Needs({', '.join(f'{name}={v}' for name, v in values if v is not UNSET)})"


class Claim(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A node's claim on an item.

    Attributes:
        index: The log index that granted it, which is the fencing token.
        job_ms: The duration that the job reported on completion (format 19).
    """

    index: int
    node: str
    boot: int
    at_ms: int
    job_ms: int | UnsetType = UNSET


class Item(msgspec.Struct, frozen=True, kw_only=True, gc=False, array_like=True):
    """A work item. Timestamps come from the proposers' wall clocks.

    Attributes:
        attempts: Number of claims, excluding those released without a failure.
        claim: The current claim, or the claim that completed the item.
        error: The most recent failure.
        waits_for: Unfinished dependencies. The item is claimable once this is empty.
        target: The only node that may claim it, if set.
        excluded: Nodes on which it failed. They can claim it only if no other node can.
        retry_of: The finished item that this item retries.
        left: Hash of a checkpoint from which the next attempt can resume.
        checkpoint_authors: Each node that has contributed to that checkpoint, with the log index
            of its latest contribution.
    """

    id: int
    config: ConfigName
    priority: int
    max_attempts: int
    timeout_s: int
    payload: Payload
    state: WorkState
    attempts: int
    claim: Claim | None
    error: Text | None
    queued_at_ms: int
    ended_at_ms: int | None
    outcome: SelfplayOutcome | None = None
    needs: Needs = Needs()
    waits_for: tuple[int, ...] = ()
    target: str | None = None
    excluded: tuple[str, ...] = ()
    retry_of: int | None = None
    left: Sha256 | UnsetType = UNSET
    checkpoint_authors: tuple[tuple[str, int], ...] | UnsetType = UNSET

    @property
    def kind(self) -> Kind:
        return payload_kind(self.payload)

    @property
    def panel_task(self) -> PanelTask | None:
        """The item's panel task, if any. Only the item's target may play it."""
        return (self.payload.task or None) if isinstance(self.payload, EvaluationWork) else None

    @property
    def live(self) -> bool:
        """Whether the item is pending or claimed."""
        return self.state in ("pending", "claimed")

    @property
    def duration_ms(self) -> int:
        """The time that a completed item's last job ran.

        The time since the claim also includes sleep and outages, so it is only the upper limit.
        """
        assert self.claim is not None and self.ended_at_ms is not None, self
        held_ms = max(0, self.ended_at_ms - self.claim.at_ms)
        return held_ms if self.claim.job_ms is UNSET else min(held_ms, self.claim.job_ms)


_KINDS: dict[type[Payload], Kind] = {
    SelfplayWork: "selfplay",
    TrainingWork: "training",
    TransferWork: "training",
    EvaluationWork: "evaluation",
}


def payload_kind(payload: Payload) -> Kind:
    """Return the work kind of a payload."""
    return _KINDS[type(payload)]


def training_track(payload: Payload) -> str:
    """Return the track of a training or transfer payload."""
    return (payload.track or MAIN_TRACK) if isinstance(payload, TrainingWork) else MAIN_TRACK
