"""Typed cluster and node events. Each has a unique name and always includes all of its fields.

tests/node/test_events.py checks that every event has a source and a one-line summary. Summaries
are for display and can be reworded; names and fields are a released interface.
"""

import re
from collections.abc import Mapping
from string import Formatter
from typing import Any, ClassVar, Final, Literal

import msgspec

from ringrift.base.format import format_duration, inflect
from ringrift.wire.logs import LogLevel
from ringrift.wire.setting_names import rename_settings


class _SummaryFormatter(Formatter):
    """Adds the format `{count:~noun}`, which gives the form of the noun that goes with a count."""

    def format_field(self, value: Any, format_spec: str) -> str:
        if format_spec.startswith("~"):
            return inflect(value, format_spec[1:])
        return format(value, format_spec)


class Event(msgspec.Struct, frozen=True, kw_only=True, tag=True, tag_field="event"):
    """The base class for events. `says` is the format string for the event's summary."""

    says: ClassVar[str]

    def summary(self) -> str:
        """Return a one-line description for display."""
        return _SummaryFormatter().vformat(self.says, (), msgspec.structs.asdict(self))


class NodeStarted(Event, frozen=True, tag="NODE_STARTED"):
    """A node started. `after` describes how its previous boot ended, if known."""

    says: ClassVar = "node {node} started (boot {boot})"
    node: str
    boot: int
    after: str = ""

    def summary(self) -> str:
        before = f"; previous boot: {self.after}" if self.after else ""
        return f"{super().summary()}{before}"


class NodeModeChanged(Event, frozen=True, tag="NODE_MODE_CHANGED"):
    """A node was drained or made active again."""

    says: ClassVar = "node {node} is now {mode}"
    node: str
    mode: str


class NodeRestartRequested(Event, frozen=True, tag="NODE_RESTART_REQUESTED"):
    """A node restart was requested. `generation` counts these requests."""

    says: ClassVar = "restart requested for node {node}"
    node: str
    generation: int


class NodeCircuitsReset(Event, frozen=True, tag="CIRCUIT_RESET"):
    """A reset of a node's circuit breakers was requested. `generation` counts these requests."""

    says: ClassVar = "circuit breaker reset requested for node {node}"
    node: str
    generation: int


class MemberAdmitted(Event, frozen=True, tag="MEMBER_ADMITTED"):
    """A new member joined the cluster with a token."""

    says: ClassVar = "{member} joined the cluster as {role}"
    member: str
    role: str


class MemberRevoked(Event, frozen=True, tag="MEMBER_REVOKED"):
    """A member's access was permanently revoked."""

    says: ClassVar = "{member} was revoked"
    member: str


class MemberLeft(Event, frozen=True, tag="MEMBER_LEFT"):
    """An ephemeral node left the cluster."""

    says: ClassVar = "{member} left the cluster"
    member: str


class MemberExpired(Event, frozen=True, tag="MEMBER_EXPIRED"):
    """An ephemeral node was removed after being unreachable for too long."""

    says: ClassVar = "ephemeral node {member} was removed: unreachable for too long"
    member: str


class MemberRoleChanged(Event, frozen=True, tag="MEMBER_ROLE_CHANGED"):
    """A member's role changed."""

    says: ClassVar = "role of {member} changed to {role}"
    member: str
    role: str


class TimingChanged(Event, frozen=True, tag="TIMING_CHANGED"):
    """The cluster's timing profile changed."""

    says: ClassVar = "timing profile changed to {timing}"
    timing: str


class TransferRequested(Event, frozen=True, tag="TRANSFER_REQUESTED"):
    """A leadership transfer was requested."""

    says: ClassVar = "leadership transfer to {to} requested in term {term}"
    term: int
    to: str


class FormatRaised(Event, frozen=True, tag="FORMAT_RAISED"):
    """The cluster upgraded its state format."""

    says: ClassVar = "state format upgraded to {format}"
    format: int


class StateRepaired(Event, frozen=True, tag="STATE_REPAIRED"):
    """An upgrade removed impossible values from `count` rows of the cluster state."""

    says: ClassVar = "repaired the state: {action} ({count}), such as {example}"
    action: str
    count: int
    example: str


class SettingsChanged(Event, frozen=True, tag="SETTINGS_CHANGED"):
    """Cluster settings changed. `names` summarizes the changes."""

    says: ClassVar = "settings changed: {names}"
    names: str
    count: int

    def summary(self) -> str:
        return rename_settings(super().summary())  # The history has events with former names.


class VotersChanged(Event, frozen=True, tag="VOTERS_CHANGED"):
    """A Raft voter was added or removed."""

    says: ClassVar = "voters changed to {voters}"
    voters: str


class ConfigModeChanged(Event, frozen=True, tag="CONFIG_MODE_CHANGED"):
    """A game configuration was paused or resumed."""

    says: ClassVar = "{config} is now {mode}"
    config: str
    mode: str


class _WorkEvent(Event, frozen=True):
    """An event about a work item."""

    item: int
    kind: str
    config: str


class WorkQueued(_WorkEvent, frozen=True, tag="WORK_QUEUED"):
    """A work item was added to the queue."""

    says: ClassVar = "{kind} #{item} for {config} queued"


class WorkClaimed(_WorkEvent, frozen=True, tag="WORK_CLAIMED"):
    """A node claimed a work item. `claim` is the claim's Raft log index."""

    says: ClassVar = "{kind} #{item} for {config} claimed by {node}"
    node: str
    claim: int


class WorkCompleted(_WorkEvent, frozen=True, tag="WORK_COMPLETED"):
    """A node completed a work item."""

    says: ClassVar = "{kind} #{item} for {config} completed by {node}"
    node: str


class WorkReturned(_WorkEvent, frozen=True, tag="WORK_RETURNED"):
    """A claimed work item was returned to the queue. `outcome` is `failed` or `released`."""

    says: ClassVar = "{kind} #{item} for {config} requeued: {reason}"
    reason: str
    outcome: Literal["failed", "released"] = "failed"


class WorkFailed(_WorkEvent, frozen=True, tag="WORK_FAILED"):
    """A work item failed and will not be retried automatically."""

    says: ClassVar = "{kind} #{item} for {config} failed permanently: {reason}"
    reason: str


class WorkCancelled(_WorkEvent, frozen=True, tag="WORK_CANCELLED"):
    """A work item was cancelled."""

    says: ClassVar = "{kind} #{item} for {config} cancelled"


class WorkReleased(_WorkEvent, frozen=True, tag="WORK_RELEASED"):
    """A pending work item's placement restrictions were lifted."""

    says: ClassVar = "{kind} #{item} for {config} can now run on any node"


class ShardRegistered(Event, frozen=True, tag="NEW_GAMES_AVAILABLE"):
    """A self-play shard was registered. `total` counts all games in the configuration."""

    says: ClassVar = "{games:,} new {config} {games:~game} ({total:,} total)"
    config: str
    shard: str
    games: int
    total: int


class GamesImported(Event, frozen=True, tag="GAMES_IMPORTED"):
    """A shard was imported. `total` counts all games in the configuration."""

    says: ClassVar = "{games:,} {config} {games:~game} imported from {source} ({total:,} total)"
    config: str
    shard: str
    games: int
    total: int
    source: str


class GamesLost(Event, frozen=True, tag="GAMES_LOST"):
    """A shard was lost because no node has a replica."""

    says: ClassVar = "{games} {config} {games:~game} lost: no replica of shard {shard:.8} remains"
    config: str
    shard: str
    games: int


class GamesRetired(Event, frozen=True, tag="GAMES_RETIRED"):
    """Old shards were retired from training. Their games still count toward the totals."""

    says: ClassVar = "{games:,} old {config} {games:~game} retired from training"
    config: str
    shards: int
    games: int


class GamesDropped(Event, frozen=True, tag="GAMES_DROPPED"):
    """An operator excluded games from training."""

    says: ClassVar = "{games:,} {config} {games:~game} dropped from training ({selection})"
    config: str
    games: int
    selection: str


class GamesUndropped(Event, frozen=True, tag="GAMES_UNDROPPED"):
    """An operator returned dropped games to training."""

    says: ClassVar = "{games:,} dropped {config} {games:~game} returned to training ({selection})"
    config: str
    games: int
    selection: str


class ChampionRolledBack(Event, frozen=True, tag="CHAMPION_ROLLED_BACK"):
    """A promotion was rolled back. `rejected` counts the models rejected as a result."""

    says: ClassVar = "{config} champion {model:.8} rolled back"
    config: str
    model: str
    rejected: int

    def summary(self) -> str:
        rejected = f"; {self.rejected} models rejected" if self.rejected > 1 else ""
        return f"{super().summary()}{rejected}"


class TrainingRolledBack(Event, frozen=True, tag="TRAINING_ROLLED_BACK"):
    """A training job was queued from an earlier model after a regression."""

    says: ClassVar = "{config} training rolled back to {model:.8}: {reason}"
    config: str
    model: str
    reason: str


class ModelPublished(Event, frozen=True, tag="TRAINING_COMPLETED"):
    """A training job published a candidate. `rows` is the number of samples."""

    says: ClassVar = "{config} generation {generation} ({model:.8}) trained on {rows:,} samples"
    config: str
    model: str
    generation: int
    rows: int


class ModelImported(Event, frozen=True, tag="MODEL_IMPORTED"):
    """A model was imported as a candidate."""

    says: ClassVar = "{config} generation {generation} ({model:.8}) imported from {source}"
    config: str
    model: str
    generation: int
    source: str


class ModelTransferred(Event, frozen=True, tag="MODEL_TRANSFERRED"):
    """Another configuration's model was converted into a candidate."""

    says: ClassVar = "{config} generation {generation} ({model:.8}) transferred from {source}"
    config: str
    model: str
    generation: int
    source: str


class EvaluationCompleted(Event, frozen=True, tag="EVALUATION_COMPLETED"):
    """An evaluation match finished."""

    says: ClassVar = "{config} model {model:.8} won {wins} of {games} games against {opponent}"
    config: str
    model: str
    opponent: str
    wins: int
    games: int

    def summary(self) -> str:
        return re.sub(r"([0-9a-f]{8})[0-9a-f]{56}$", r"\1", super().summary())


class GeneratorChanged(Event, frozen=True, tag="GENERATOR_CHANGED"):
    """A game configuration's self-play model changed."""

    says: ClassVar = "{config} self-play now uses {model:.8}: {reason}"
    config: str
    model: str
    reason: str


class ModelPromoted(Event, frozen=True, tag="MODEL_PROMOTED"):
    """A model became champion."""

    says: ClassVar = "{config} model {model:.8} is now champion: {reason}"
    config: str
    model: str
    reason: str


class CpuChampionChanged(Event, frozen=True, tag="CPU_CHAMPION_CHANGED"):
    """A model became the CPU champion without also becoming the champion."""

    says: ClassVar = "{config} model {model:.8} is now CPU champion: {reason}"
    config: str
    model: str
    reason: str


class PanelOpened(Event, frozen=True, tag="PANEL_OPENED"):
    """A panel of nodes started to evaluate a candidate."""

    says: ClassVar = "{config} candidate {model:.8} is being evaluated by {members}"
    config: str
    model: str
    members: str


class EvaluationSubmitted(Event, frozen=True, tag="EVALUATION_SUBMITTED"):
    """A panel member submitted a result, which counts only once the panel agrees on it."""

    says: ClassVar = "{node} reports that {model:.8} won {wins} of {games} against {opponent:.12}"
    config: str
    model: str
    opponent: str
    node: str
    wins: int
    games: int


class StageAgreed(Event, frozen=True, tag="PANEL_STAGE_AGREED"):
    """A panel agreed on the results of a match, audit or investigation."""

    says: ClassVar = (
        "panel for {model:.8} agreed on {games} {kind} games (missing tasks: {missing})"
    )
    config: str
    model: str
    kind: str
    games: int
    missing: int


class PanelAbandoned(Event, frozen=True, tag="PANEL_ABANDONED"):
    """A panel could not finish, and its results were discarded."""

    says: ClassVar = "panel for {config} candidate {model:.8} was abandoned: {reason}"
    config: str
    model: str
    reason: str


class PanelSeatRefilled(Event, frozen=True, tag="PANEL_SEAT_REFILLED"):
    """A node replaced a panel member that left or stopped delivering results."""

    says: ClassVar = "{node} replaces {replaced} on the panel for {config} candidate {model:.8}"
    config: str
    model: str
    node: str
    replaced: str


class PanelFellBack(Event, frozen=True, tag="PANEL_FELL_BACK"):
    """A panel could not finish. An uncertified test continues from its agreed results."""

    says: ClassVar = "{config} candidate {model:.8} continues without a panel: {reason}"
    config: str
    model: str
    reason: str


class PromotionConsensusApproved(Event, frozen=True, tag="PROMOTION_CONSENSUS_APPROVED"):
    """A supermajority of a panel certified a promotion."""

    says: ClassVar = "{approvals} of {members} panel members certified {config} model {model:.8}"
    config: str
    model: str
    approvals: int
    members: int


class GossipAncestryInvalid(Event, frozen=True, tag="GOSSIP_ANCESTRY_INVALID"):
    """This node rejected a hashgraph event that `peer` sent. `code` classifies the error."""

    says: ClassVar = "rejected a hashgraph event from {peer}: {reason}"
    peer: str
    model: str
    code: str
    reason: str


class PeerEquivocationDetected(Event, frozen=True, tag="PEER_EQUIVOCATION_DETECTED"):
    """A panel member signed two conflicting hashgraph events."""

    says: ClassVar = "{node} signed conflicting events while evaluating {model:.8}"
    node: str
    model: str


class AuditFailed(Event, frozen=True, tag="AUDIT_FAILED"):
    """Replays by several nodes contradict a panel member's results, which were discarded."""

    says: ClassVar = "{node} failed an audit for {model:.8}: {finding}"
    node: str
    model: str
    finding: str


class CheckFailed(Event, frozen=True, tag="CHECK_FAILED"):
    """A node gave a wrong answer in the known-answer check."""

    says: ClassVar = "node {node} failed the known-answer check: {error}"
    node: str
    error: str


class CandidateReopened(Event, frozen=True, tag="CANDIDATE_REOPENED"):
    """A verdict was withdrawn, because one of its evaluators failed the known-answer check."""

    says: ClassVar = "{config} model {model} will be tested again without {node}"
    config: str
    model: str
    node: str


class NodeQuarantined(Event, frozen=True, tag="NODE_QUARANTINED"):
    """A node was quarantined, so it gets no work."""

    says: ClassVar = "node {node} was quarantined"
    node: str


class NodeReleased(Event, frozen=True, tag="NODE_RELEASED"):
    """A node was released from quarantine by an operator, or by passing its check again."""

    says: ClassVar = "node {node} was released from quarantine"
    node: str


class ChampionLost(Event, frozen=True, tag="CHAMPION_LOST"):
    """A champion was removed without a replacement."""

    says: ClassVar = "{config} no longer has a champion: {reason}"
    config: str
    reason: str


class PromotionRejected(Event, frozen=True, tag="PROMOTION_REJECTED"):
    """A candidate was rejected for promotion."""

    says: ClassVar = "{config} candidate {model:.8} rejected: {reason}"
    config: str
    model: str
    reason: str


class CandidateSkipped(Event, frozen=True, tag="CANDIDATE_SKIPPED"):
    """A candidate was superseded by a newer one, or its test could not finish."""

    says: ClassVar = "{config} candidate {model:.8} skipped: {reason}"
    config: str
    model: str
    reason: str


class LoopFailed(Event, frozen=True, tag="LOOP_FAILED"):
    """A background loop failed on this node."""

    says: ClassVar = "background loop {loop} failed: {reason}"
    loop: str
    reason: str


class EventLoopBlocked(Event, frozen=True, tag="EVENT_LOOP_BLOCKED"):
    """This node's event loop lag exceeded `node.lag_alarm_ms`."""

    says: ClassVar = "the event loop was blocked for {lag_ms:.0f} ms"
    lag_ms: float


class LeaderElected(Event, frozen=True, tag="LEADER_ELECTED"):
    """This node observed a new leader after `without_s` seconds without one."""

    says: ClassVar = "{node} elected leader (term {term}, {without_s:.1f} s without a leader)"
    node: str
    term: int
    without_s: float


class TierChanged(Event, frozen=True, tag="TIER_CHANGED"):
    """A node's memory pressure tier changed."""

    says: ClassVar = "memory pressure on {node} changed from {before} to {tier}"
    node: str
    tier: str
    before: str


class ProblemBegan(Event, frozen=True, tag="PROBLEM_BEGAN"):
    """A problem was detected. `what` is its title and `because` is its cause."""

    says: ClassVar = "{what}: {because}"
    kind: str
    what: str
    because: str


class ProblemEnded(Event, frozen=True, tag="PROBLEM_ENDED"):
    """A problem was resolved. `seconds` is its duration."""

    says: ClassVar = "resolved after {duration}: {what}"
    kind: str
    what: str
    seconds: float

    def summary(self) -> str:
        return self.says.format(duration=format_duration(self.seconds), what=self.what)


class CircuitOpened(Event, frozen=True, tag="CIRCUIT_OPENED"):
    """A circuit breaker on this node opened after consecutive failures."""

    says: ClassVar = "circuit breaker '{circuit}' opened after {failures} failures: {reason}"
    circuit: str
    failures: int
    reason: str


class CircuitTierChanged(Event, frozen=True, tag="CIRCUIT_TIER_CHANGED"):
    """An open circuit breaker on this node moved to another escalation tier."""

    says: ClassVar = (
        "circuit breaker '{circuit}' moved from tier {before} to tier {tier} of {max_tier} after "
        "{failures} failures: {reason}"
    )
    circuit: str
    tier: int
    before: int
    max_tier: int
    failures: int
    reason: str


class JobShed(Event, frozen=True, tag="JOB_SHED"):
    """This node stopped its newest job to free memory."""

    says: ClassVar = (
        "stopped {kind} #{item} for {config} to free memory: usage is {memory_percent:.0f}%"
    )
    item: int
    kind: str
    config: str
    memory_percent: float


class CircuitClosed(Event, frozen=True, tag="CIRCUIT_CLOSED"):
    """A circuit breaker on this node closed."""

    says: ClassVar = "circuit breaker '{circuit}' closed"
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
    | StateRepaired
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
    | ModelTransferred
    | EvaluationCompleted
    | GeneratorChanged
    | ModelPromoted
    | CpuChampionChanged
    | ChampionLost
    | PromotionRejected
    | CandidateSkipped
    | LoopFailed
    | EventLoopBlocked
    | LeaderElected
    | TierChanged
    | ProblemBegan
    | ProblemEnded
    | CircuitOpened
    | CircuitTierChanged
    | CircuitClosed
    | JobShed
    | PanelOpened
    | EvaluationSubmitted
    | StageAgreed
    | PanelAbandoned
    | PanelSeatRefilled
    | PanelFellBack
    | PromotionConsensusApproved
    | GossipAncestryInvalid
    | PeerEquivocationDetected
    | AuditFailed
    | CheckFailed
    | CandidateReopened
    | NodeQuarantined
    | NodeReleased
)

_EVENTS_BY_LEVEL: Final[dict[LogLevel, tuple[type[Event], ...]]] = {
    "debug": (WorkQueued, WorkClaimed, WorkCompleted, WorkReleased, ShardRegistered),
    "warning": (
        WorkReturned,
        MemberRevoked,
        MemberExpired,
        ChampionRolledBack,
        TrainingRolledBack,
        ChampionLost,
        EventLoopBlocked,
        TierChanged,
        ProblemBegan,
        CircuitOpened,
        CircuitTierChanged,
        JobShed,
        PanelAbandoned,
        PanelFellBack,
        GossipAncestryInvalid,
        AuditFailed,
    ),
    "error": (
        WorkFailed,
        GamesLost,
        LoopFailed,
        PeerEquivocationDetected,
        CheckFailed,
        NodeQuarantined,
    ),
}
_LEVELS: Final[dict[object, LogLevel]] = {
    kind.__struct_config__.tag: level for level, kinds in _EVENTS_BY_LEVEL.items() for kind in kinds
}


def event_level(name: str, fields: Mapping[str, object]) -> LogLevel:
    """Return an event's log level. Routine queue events, including preemptions, are `debug`."""
    if name == WorkReturned.__struct_config__.tag and fields.get("outcome") == "released":
        return "debug"
    return _LEVELS.get(name, "info")
