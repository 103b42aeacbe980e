"""What happened, as typed events: one struct an event, one name each, all fields always present.

Every command that the cluster decides and every event have a table that tests walk
(tests/node/test_events.py), so none can be emitted that nobody reads.
"""

from typing import ClassVar

import msgspec


class Event(msgspec.Struct, frozen=True, kw_only=True, tag=True, tag_field="event"):
    """Base of every event; `says` is the sentence that people read, with fields in braces."""

    says: ClassVar[str]

    def summary(self) -> str:
        """Return the event as one sentence for people."""
        return self.says.format_map(msgspec.structs.asdict(self))


class NodeStarted(Event, frozen=True, tag="NODE_STARTED"):
    """`after` says how the life before ended, where that is known."""

    says: ClassVar = "node {node} started (boot {boot})"
    node: str
    boot: int
    after: str = ""

    def summary(self) -> str:
        before = f"; the life before: {self.after}" if self.after else ""
        return f"{super().summary()}{before}"


class NodeModeChanged(Event, frozen=True, tag="NODE_MODE_CHANGED"):
    says: ClassVar = "node {node} is now {mode}"
    node: str
    mode: str


class NodeRestartRequested(Event, frozen=True, tag="NODE_RESTART_REQUESTED"):
    says: ClassVar = "node {node} was asked to restart (generation {generation})"
    node: str
    generation: int


class NodeCircuitsReset(Event, frozen=True, tag="CIRCUIT_RESET"):
    says: ClassVar = "node {node} was asked to close its circuits (generation {generation})"
    node: str
    generation: int


class MemberAdmitted(Event, frozen=True, tag="MEMBER_ADMITTED"):
    says: ClassVar = "{member} was admitted as {role}"
    member: str
    role: str


class MemberRevoked(Event, frozen=True, tag="MEMBER_REVOKED"):
    says: ClassVar = "{member} was revoked"
    member: str


class MemberLeft(Event, frozen=True, tag="MEMBER_LEFT"):
    says: ClassVar = "{member} left the cluster"
    member: str


class MemberExpired(Event, frozen=True, tag="MEMBER_EXPIRED"):
    says: ClassVar = "ephemeral member {member} expired while unreachable"
    member: str


class MemberRoleChanged(Event, frozen=True, tag="MEMBER_ROLE_CHANGED"):
    says: ClassVar = "{member} is now {role}"
    member: str
    role: str


class TimingChanged(Event, frozen=True, tag="TIMING_CHANGED"):
    says: ClassVar = "the cluster's timing is now {timing}"
    timing: str


class TransferRequested(Event, frozen=True, tag="TRANSFER_REQUESTED"):
    says: ClassVar = "the leader of term {term} is to hand over to {to}"
    term: int
    to: str


class FormatRaised(Event, frozen=True, tag="FORMAT_RAISED"):
    says: ClassVar = "the state has format {format}"
    format: int


class SettingsChanged(Event, frozen=True, tag="SETTINGS_CHANGED"):
    says: ClassVar = "the cluster's settings changed: {names}"
    names: str
    count: int


class VotersChanged(Event, frozen=True, tag="VOTERS_CHANGED"):
    says: ClassVar = "the voters are now {voters}"
    voters: str


class ConfigModeChanged(Event, frozen=True, tag="CONFIG_MODE_CHANGED"):
    says: ClassVar = "{config} is now {mode}"
    config: str
    mode: str


class _OfItem(Event, frozen=True):
    """Something happened to a work item."""

    item: int
    kind: str
    config: str


class WorkQueued(_OfItem, frozen=True, tag="WORK_QUEUED"):
    says: ClassVar = "{kind} #{item} for {config} queued"


class WorkClaimed(_OfItem, frozen=True, tag="WORK_CLAIMED"):
    says: ClassVar = "{kind} #{item} for {config} claimed by {node}"
    node: str
    claim: int


class WorkCompleted(_OfItem, frozen=True, tag="WORK_COMPLETED"):
    says: ClassVar = "{kind} #{item} for {config} completed by {node}"
    node: str


class WorkReturned(_OfItem, frozen=True, tag="WORK_RETURNED"):
    says: ClassVar = "{kind} #{item} for {config} went back to the queue: {reason}"
    reason: str


class WorkFailed(_OfItem, frozen=True, tag="WORK_FAILED"):
    says: ClassVar = "{kind} #{item} for {config} failed for good: {reason}"
    reason: str


class WorkCancelled(_OfItem, frozen=True, tag="WORK_CANCELLED"):
    says: ClassVar = "{kind} #{item} for {config} cancelled"


class WorkReleased(_OfItem, frozen=True, tag="WORK_RELEASED"):
    says: ClassVar = "{kind} #{item} for {config} may be claimed by any node"


class ShardRegistered(Event, frozen=True, tag="NEW_GAMES_AVAILABLE"):
    says: ClassVar = "{games} new games of {config} ({total} in all)"
    config: str
    shard: str
    games: int
    total: int


class GamesImported(Event, frozen=True, tag="GAMES_IMPORTED"):
    says: ClassVar = "{games} games of {config} imported from {source} ({total} in all)"
    config: str
    shard: str
    games: int
    total: int
    source: str


class GamesLost(Event, frozen=True, tag="GAMES_LOST"):
    says: ClassVar = "{games} games of {config} are lost: nobody has their file {shard:.8} any more"
    config: str
    shard: str
    games: int


class GamesRetired(Event, frozen=True, tag="GAMES_RETIRED"):
    says: ClassVar = "{games} games of {config} are too old for training; they still count"
    config: str
    shards: int
    games: int


class GamesDropped(Event, frozen=True, tag="GAMES_DROPPED"):
    says: ClassVar = "{games} {config} games were dropped from training ({selection})"
    config: str
    games: int
    selection: str


class GamesUndropped(Event, frozen=True, tag="GAMES_UNDROPPED"):
    says: ClassVar = "{games} dropped {config} games were returned to training ({selection})"
    config: str
    games: int
    selection: str


class ChampionRolledBack(Event, frozen=True, tag="CHAMPION_ROLLED_BACK"):
    says: ClassVar = "{config} champion {model:.8} was rolled back (models rejected: {rejected})"
    config: str
    model: str
    rejected: int


class TrainingRolledBack(Event, frozen=True, tag="TRAINING_ROLLED_BACK"):
    says: ClassVar = "{config} goes on from {model:.8}: {reason}"
    config: str
    model: str
    reason: str


class ModelPublished(Event, frozen=True, tag="TRAINING_COMPLETED"):
    says: ClassVar = "{config} generation {generation} trained: {model:.8} from {rows} rows"
    config: str
    model: str
    generation: int
    rows: int


class ModelImported(Event, frozen=True, tag="MODEL_IMPORTED"):
    says: ClassVar = "{config} generation {generation} imported from {source}: {model:.8}"
    config: str
    model: str
    generation: int
    source: str


class EvaluationCompleted(Event, frozen=True, tag="EVALUATION_COMPLETED"):
    says: ClassVar = "{config} {model:.8} won {wins} of {games} against {opponent:.16}"
    config: str
    model: str
    opponent: str
    wins: int
    games: int


class GeneratorChanged(Event, frozen=True, tag="GENERATOR_CHANGED"):
    says: ClassVar = "{config} selfplay now uses {model:.8}: {reason}"
    config: str
    model: str
    reason: str


class ModelPromoted(Event, frozen=True, tag="MODEL_PROMOTED"):
    says: ClassVar = "{config} champion is now {model:.8}: {reason}"
    config: str
    model: str
    reason: str


class ChampionLost(Event, frozen=True, tag="CHAMPION_LOST"):
    says: ClassVar = "{config} has no champion any more: {reason}"
    config: str
    reason: str


class PromotionRejected(Event, frozen=True, tag="PROMOTION_REJECTED"):
    says: ClassVar = "{config} {model:.8} did not become champion: {reason}"
    config: str
    model: str
    reason: str


class LoopFailed(Event, frozen=True, tag="LOOP_FAILED"):
    says: ClassVar = "loop {loop} failed: {reason}"
    loop: str
    reason: str


class EventLoopBlocked(Event, frozen=True, tag="EVENT_LOOP_BLOCKED"):
    says: ClassVar = "the event loop stood still for {lag_ms:.0f} ms"
    lag_ms: float


class LeaderElected(Event, frozen=True, tag="LEADER_ELECTED"):
    says: ClassVar = "{node} leads in term {term}, after {without_s:.1f} s without a leader"
    node: str
    term: int
    without_s: float


class TierChanged(Event, frozen=True, tag="TIER_CHANGED"):
    """The memory of a node came under another pressure."""

    says: ClassVar = "memory of {node}: {tier}, before {before}"
    node: str
    tier: str
    before: str


class ProblemBegan(Event, frozen=True, tag="PROBLEM_BEGAN"):
    says: ClassVar = "{what}: {because}"
    kind: str
    what: str
    because: str


class ProblemEnded(Event, frozen=True, tag="PROBLEM_ENDED"):
    says: ClassVar = "over after {seconds:.0f} s: {what}"
    kind: str
    what: str
    seconds: float


class CircuitOpened(Event, frozen=True, tag="CIRCUIT_OPENED"):
    says: ClassVar = "{circuit} failed {failures} times in a row and rests between tries: {reason}"
    circuit: str
    failures: int
    reason: str


class CircuitClosed(Event, frozen=True, tag="CIRCUIT_CLOSED"):
    says: ClassVar = "{circuit} no longer rests"
    circuit: str


AnyEvent = (
    NodeStarted
    | NodeModeChanged
    | NodeRestartRequested
    | NodeCircuitsReset
    | MemberAdmitted
    | MemberRevoked
    | MemberLeft
    | MemberExpired
    | MemberRoleChanged
    | TimingChanged
    | TransferRequested
    | FormatRaised
    | SettingsChanged
    | VotersChanged
    | ConfigModeChanged
    | WorkQueued
    | WorkClaimed
    | WorkCompleted
    | WorkReturned
    | WorkFailed
    | WorkCancelled
    | WorkReleased
    | ShardRegistered
    | GamesImported
    | GamesLost
    | GamesRetired
    | GamesDropped
    | GamesUndropped
    | ChampionRolledBack
    | TrainingRolledBack
    | ModelPublished
    | ModelImported
    | EvaluationCompleted
    | GeneratorChanged
    | ModelPromoted
    | ChampionLost
    | PromotionRejected
    | LoopFailed
    | EventLoopBlocked
    | LeaderElected
    | TierChanged
    | ProblemBegan
    | ProblemEnded
    | CircuitOpened
    | CircuitClosed
)
