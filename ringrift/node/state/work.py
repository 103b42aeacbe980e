"""The work queue: items, their payloads, and claims fenced by the log index that granted them.

An item is pending, claimed by exactly one node, or ended (completed, failed, cancelled). A claim is
named by (item, index of the entry that granted it): whatever arrives with another index is refused,
except a repeat of the completion that ended the item, which gets the same answer again.
"""

from operator import add
from typing import Annotated, Literal

import msgspec
from msgspec import UNSET, UnsetType

from ringrift.node.state.formats import REPLICA_TRACKING
from ringrift.node.state.messages import Text
from ringrift.train.stats.rating import build_histogram
from ringrift.wire.job import (
    ConfigName,
    EvaluationDone,
    Positive,
    Preset,
    SelfplayDone,
    Sha256,
    Simulations,
    Teacher,
    TrainingDone,
)
from ringrift.wire.work_kinds import Kind

WorkState = Literal["pending", "claimed", "completed", "failed", "cancelled"]
Opponent = Annotated[str, msgspec.Meta(min_length=1, max_length=64)]
Count = Annotated[int, msgspec.Meta(ge=0, le=2**53)]

MAX_LIVE_ITEMS, MAX_LIVE_ITEMS_V3 = 1_000, 5_000
"""Most items pending or claimed at once, before format 3 of the state and from then on: a node has
an item for each slot, so this bounds the slots that work."""
MAX_PENDING: dict[Kind, int] = {"selfplay": 100, "training": 50, "evaluation": 50}
"""Most items of a kind pending when another is added; those handed back come on top."""
MAX_ITEMS = 10_000
"""Most items in the state, ended ones included; `EvictWork` makes room."""
MAX_TRAINING_SHARDS = 1_500
"""Most shards one training item may name: about 100 KiB of hashes, below the command bound."""

MAX_DEPENDENCIES = 16
"""Most items that one may wait for."""
MAX_EXCLUDED = 8
"""Most nodes that an item remembers to have failed it; the newest are kept."""


def live_item_limit(agreed: int) -> int:
    """How many items may be pending or claimed in a state of that format."""
    return MAX_LIVE_ITEMS if agreed < REPLICA_TRACKING else MAX_LIVE_ITEMS_V3


TRAINING_PRIORITY = 100
EVALUATION_PRIORITY = 80
SELFPLAY_PRIORITY = 50


class SelfplayWork(
    msgspec.Struct,
    frozen=True,
    tag="selfplay",
    tag_field="kind",
    forbid_unknown_fields=True,
    gc=False,
    array_like=True,
):
    """Play `games` games. `weights` is the generator, filled in by the claim (None: untrained).

    Until there is one a `teacher` plays, where a warm start is wanted: from format 6 on. The other
    fields are those of `wire.job.SelfplayJob`, too; the worker adds paths and run id.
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
    teacher: Teacher | UnsetType = UNSET

    @property
    def active_teacher(self) -> Teacher | None:
        """Who plays because there is no network yet; None where a network plays, trained or not."""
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
    """Fit a candidate on `shards` (oldest first) from `parent` (None: from a fresh network) and the
    optimiser that `parent_state` is a file of (None: from a fresh one).

    `games_seen` and `rows_seen` are the config's totals when the item was opened: what the
    candidate will count as having seen. `rollback` says why `parent` is the champion and not the
    newest network, None when it is that. Without a parent, `preset` is the architecture of the new
    network: from format 7 on. Other fields are those of `wire.job.TrainingJob`.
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
    preset: Preset | UnsetType = UNSET


class EvaluationWork(
    msgspec.Struct,
    frozen=True,
    tag="evaluation",
    tag_field="kind",
    forbid_unknown_fields=True,
    gc=False,
    array_like=True,
):
    """Play `candidate` against a baseline (its name and version) or another network's sha256.

    With `error` a sequential test at that error may end the match, and `openings` are the most.
    With `first_opening` this is a piece of a match: what it brings is added to the pieces before.
    """

    candidate: Sha256
    opponent: Opponent
    openings: Annotated[int, msgspec.Meta(ge=20, le=10_000)]
    simulations: Simulations
    error: Annotated[float, msgspec.Meta(gt=0, lt=0.5)] | None = None
    first_opening: Annotated[int, msgspec.Meta(ge=0, le=10_000)] | UnsetType = UNSET


Payload = SelfplayWork | TrainingWork | EvaluationWork


class SelfplayOutcome(
    msgspec.Struct, frozen=True, tag="selfplay", tag_field="kind", gc=False, array_like=True
):
    """What a selfplay item did; its shards were registered one by one before."""

    games: Count
    decisions: Count
    seconds: float

    @staticmethod
    def from_result(done: SelfplayDone) -> "SelfplayOutcome":
        return SelfplayOutcome(done.games, done.decisions, done.seconds)


class TrainingOutcome(
    msgspec.Struct, frozen=True, tag="training", tag_field="kind", gc=False, array_like=True
):
    """A candidate network: content hash, size in bytes, and the child's figures on its fit.

    `state` is the file from which the next fit goes on with the optimiser. `architecture` is there
    from format 6 on, as `train.base.header` words it.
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
    architecture: Annotated[str, msgspec.Meta(max_length=64)] | UnsetType = UNSET

    @staticmethod
    def from_result(done: TrainingDone) -> "TrainingOutcome":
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


class EvaluationOutcome(
    msgspec.Struct, frozen=True, tag="evaluation", tag_field="kind", gc=False, array_like=True
):
    """A match. `histogram[k]` counts the openings of which the candidate won k rotations.

    `early`: a sequential test could end it, so its score is further from even than the truth.
    """

    histogram: Annotated[tuple[Count, ...], msgspec.Meta(min_length=3, max_length=5)]
    distinct_openings: Count
    distinct_games: Count
    seconds: float
    early: bool = False

    @staticmethod
    def from_result(done: EvaluationDone) -> "EvaluationOutcome":
        """Raises ValueError when a block has more wins than rotations."""
        return EvaluationOutcome(
            build_histogram(done.blocks, done.rotations),
            done.distinct_openings,
            done.distinct_games,
            done.seconds,
            done.early,
        )

    def plus(self, piece: "EvaluationOutcome") -> "EvaluationOutcome":
        """The match with one more piece, after which a test could have ended it.

        Pieces share no opening; a game that two of them end alike counts as distinct in both.
        """
        return EvaluationOutcome(
            tuple(map(add, self.histogram, piece.histogram)),
            self.distinct_openings + piece.distinct_openings,
            self.distinct_games + piece.distinct_games,
            self.seconds + piece.seconds,
            early=True,
        )


Outcome = SelfplayOutcome | TrainingOutcome | EvaluationOutcome


class Needs(msgspec.Struct, frozen=True, forbid_unknown_fields=True, gc=False, array_like=True):
    """What a node must have to do an item."""

    gpu: bool = False
    memory_bytes: Count = 0


class Claim(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Who works on an item: `index` is the log index that granted it, the fencing token."""

    index: int
    node: str
    boot: int
    at_ms: int


class Item(msgspec.Struct, frozen=True, kw_only=True, gc=False, array_like=True):
    """One work item.

    `attempts` counts claims that were not handed back unhurt. `claim` is the live claim, or on a
    completed item the one that completed it. `error` is the newest reason an attempt did not
    succeed. `*_at_ms` are proposers' wall clocks, for people.

    It can be claimed once `waits_for`, the live items that it depends on, is empty: only by
    `target` if one is named, and by the nodes that it `excluded`, because they failed it, only when
    no other member could do it. `retry_of` is the ended item that it does again. `left` is the file
    from which the next attempt can go on.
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

    @property
    def kind(self) -> Kind:
        return payload_kind(self.payload)

    @property
    def live(self) -> bool:
        """Pending or claimed: not yet ended."""
        return self.state in ("pending", "claimed")


_KINDS: dict[type[Payload], Kind] = {
    SelfplayWork: "selfplay",
    TrainingWork: "training",
    EvaluationWork: "evaluation",
}


def payload_kind(payload: Payload) -> Kind:
    """The kind of work a payload asks for."""
    return _KINDS[type(payload)]
