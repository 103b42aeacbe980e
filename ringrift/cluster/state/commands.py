"""The commands in the Raft log, and their size-limited encoding.

A command describes a change and its preconditions, which `ClusterState.apply` checks. An unknown
command or field means that a newer version wrote the log: decoding fails and the node stops
applying entries.
"""

from functools import cache
from typing import Annotated, Literal

import msgspec
from msgspec import UNSET, UnsetType

from ringrift.cluster.state import formats
from ringrift.cluster.state.formats import (
    Actor,
    CommandBase,
    CommandError,
    Format,
    Index,
    NodeId,
    Operation,
    Reason,
)
from ringrift.cluster.state.members import Boot, Role
from ringrift.cluster.state.models import Verdict
from ringrift.cluster.state.shards import ShardFacts
from ringrift.cluster.state.work import (
    MAX_DEPENDENCIES,
    ArchitectureName,
    Count,
    Kind,
    Needs,
    Outcome,
    Payload,
)
from ringrift.wire.actions import TitleName
from ringrift.wire.decoding import msgpack_decoder
from ringrift.wire.endorsements import Endorsement
from ringrift.wire.hashgraph import MAX_EVENT_BYTES
from ringrift.wire.job import ConfigName, Sha256, Simulations
from ringrift.wire.join import Timing
from ringrift.wire.panels import (
    MAX_PANEL_SIZE,
    Evidence,
    Position,
    Results,
    StageKind,
    Tasks,
    Terms,
    Vote,
)
from ringrift.wire.raft import MAX_COMMAND_BYTES

Seconds = Annotated[int, msgspec.Meta(ge=1, le=30 * 86_400)]


class SetNodeMode(Operation, frozen=True, tag="set_node_mode"):
    """Set a node's desired mode. A draining node submits its results and claims no more work.

    Running jobs may continue for `deadline_s`, counted from when the node sees the command. Without
    a deadline they stop immediately.
    """

    node: NodeId
    mode: Literal["active", "draining"]
    deadline_s: Seconds | None = None


class RestartNode(Operation, frozen=True, tag="restart_node"):
    """Increment a node's restart generation. The node exits when it sees the new value."""

    node: NodeId


class RecordAction(Operation, frozen=True, tag="record_action"):
    """Add an action that was taken outside the cluster to the audit log. Changes nothing else."""

    text: Reason


class ResetCircuits(Operation, frozen=True, tag="reset_circuits"):
    """Increment a node's circuit generation, which resets its circuit breakers.

    `circuit` limits the reset to one breaker, unless the node missed an earlier reset.
    """

    node: NodeId
    circuit: Annotated[str, msgspec.Meta(min_length=1, max_length=100)] | UnsetType = UNSET


class SetConfigMode(Operation, frozen=True, tag="set_config_mode"):
    """Activate or pause a game configuration, adding it to the state if it is new."""

    config: ConfigName
    mode: Literal["active", "paused"]


class CancelWork(Operation, frozen=True, tag="cancel_work"):
    """Cancel a pending or claimed item and fail its dependents.

    The node that holds the claim stops the job process.
    """

    item: Index


class RetryWork(Operation, frozen=True, tag="retry_work"):
    """Queue a copy of a failed or cancelled item with its attempts reset. Returns `Queued`.

    The copy has no dependencies or target. Refused if an earlier retry is still open, or if
    `AddWork` would be refused.
    """

    item: Index


class CreateToken(Operation, frozen=True, tag="create_token"):
    """Create a join token for `role`. `token` is the SHA-256 of its secret.

    The leader expires it after `lifetime_s`. With `member` it admits only that ID, and can give a
    key to a member that has none. A `reusable` token admits any number of members, and an
    `ephemeral` token marks them as ephemeral; both are limited to the role `node`.
    """

    token: Sha256
    role: Role
    lifetime_s: Seconds
    member: NodeId | None = None
    reusable: bool | UnsetType = UNSET
    ephemeral: bool | UnsetType = UNSET


class LeaveCluster(Operation, frozen=True, tag="leave_cluster"):
    """Mark a non-voter as departed and release its work. It can return with the same key.

    Refused if the node has restarted since `boot`, which is 0 for a node that never started.
    """

    node: NodeId
    boot: Count


class RevokeMember(Operation, frozen=True, tag="revoke_member"):
    """Permanently revoke a member, close its sessions and requeue its work without penalty.

    Refused for a current voter, the last voter-eligible node and the last operator.
    """

    member: NodeId


class ChangeRole(Operation, frozen=True, tag="change_role"):
    """Switch a member between `node` and `voter`, or between `operator` and `viewer`.

    The autopilot then removes a demoted node from the voters. Refused for other role changes, the
    last voter and the last operator.
    """

    member: NodeId
    role: Role


class SetTiming(Operation, frozen=True, tag="set_timing"):
    """Set the timing profile from which every node derives its timeouts."""

    timing: Timing


Source = Annotated[str, msgspec.Meta(min_length=1, max_length=200)]
SettingName = Annotated[str, msgspec.Meta(pattern="^[a-z]{1,20}[.][a-z0-9_]{1,40}$")]
SettingValue = Annotated[str, msgspec.Meta(min_length=1, max_length=1_000)]


class ShareSettings(Operation, frozen=True, tag="share_settings"):
    """Set cluster settings, as (`section.field`, JSON value) pairs that override profiles."""

    values: Annotated[
        tuple[tuple[SettingName, SettingValue], ...], msgspec.Meta(min_length=1, max_length=200)
    ]


class TransferLeadership(Operation, frozen=True, tag="transfer_leadership"):
    """Request that the leader of `term` transfer leadership to `to`, or to any other voter.

    Refused if `to` is not a voter or there is no other voter. Has no effect in a later term, when
    the request is obsolete.
    """

    term: Index
    to: NodeId | None = None


class RaiseFormat(Operation, frozen=True, tag="raise_format"):
    """Upgrade the state format (see `formats`).

    Every voter must support it, as must every other node not listed in `without`. The listed nodes
    are dead and must be upgraded before they rejoin. Release 64d2d05 cannot decode `without` and
    stops, which is intended.
    """

    format: Format
    without: Annotated[tuple[NodeId, ...], msgspec.Meta(max_length=1_000)] | UnsetType = UNSET


class ExpireToken(Operation, frozen=True, tag="expire_token"):
    """Remove a join token that has expired or that an operator has revoked."""

    token: Sha256


class AdmitMember(Operation, frozen=True, tag="admit_member"):
    """Admit a member with a join token and bind its ID to `key`, the SHA-256 of its SPKI.

    `by` is the node that received the request. A single-use token is consumed: repeating the
    request succeeds, but a different ID or key is refused.
    """

    token: Sha256
    member: NodeId
    name: NodeId
    key: Sha256


class SetChampion(Operation, frozen=True, tag="set_champion"):
    """Set the champion without evaluation, or clear it if `model` is None.

    Used for manual promotion and to replace a champion whose file is lost. With `restart_lineage`,
    self-play and training also continue from the new champion. `title` selects the CPU champion
    instead (format 17).
    """

    config: ConfigName
    model: Sha256 | None
    reason: Reason
    restart_lineage: bool | UnsetType = UNSET
    title: Literal["cpu-champion"] | UnsetType = UNSET


class RollBack(Operation, frozen=True, tag="roll_back"):
    """Undo the promotion of `champion`, and reject it and its descendants.

    The champion that `titles.py` restores is also the self-play model and training parent. Refused
    if `champion` has been replaced in the meantime.

    `title` selects the CPU champion instead (format 17). The proposer then names the model to be
    `restored`, because that title's history is incomplete before format 18.
    """

    config: ConfigName
    champion: Sha256
    reason: Reason
    title: Literal["cpu-champion"] | UnsetType = UNSET
    restored: Sha256 | UnsetType = UNSET


MAX_SHARDS_PER_COMMAND = 512
ShardBatch = Annotated[
    tuple[Sha256, ...], msgspec.Meta(min_length=1, max_length=MAX_SHARDS_PER_COMMAND)
]


class DropGames(Operation, frozen=True, tag="drop_games"):
    """Exclude shards from training and from the totals, but keep their files.

    `selection` records how the operator chose them. `ForgetShards` removes them permanently.
    """

    config: ConfigName
    selection: Reason
    shards: ShardBatch


class UndropGames(Operation, frozen=True, tag="undrop_games"):
    """Restore shards that `DropGames` excluded from training."""

    config: ConfigName
    selection: Reason
    shards: ShardBatch


class ImportGames(Operation, frozen=True, tag="import_games"):
    """Register a shard imported from `source`.

    Refused if any of its games is already registered, or if `written_ms` is too old to rule out
    duplicates.
    """

    shard: ShardFacts
    written_ms: Count
    source: Source


class ImportNetwork(Operation, frozen=True, tag="import_network"):
    """Register a model imported from `source` as a candidate. Refused for a known model.

    Attributes:
        bytes: Size of the weights file.
        parent: Hash of the model it was trained from.
        state: Hash of its optimizer state.
        outlook: Whether it uses lookahead features (format 9).
        architecture: The description produced by `train.base.header`, if known (format 15).
        lookahead_version: The version of its lookahead features, unless that is 1 (format 17).
        earlier_games: The games behind a model whose training is to continue (format 19).
    """

    config: ConfigName
    model: Sha256
    bytes: Count
    parent: Sha256 | None
    state: Sha256 | None
    source: Source
    outlook: bool | UnsetType = UNSET
    architecture: ArchitectureName | UnsetType = UNSET
    lookahead_version: Literal[2] | UnsetType = UNSET
    earlier_games: Count | UnsetType = UNSET


class NoOp(CommandBase, frozen=True, tag="blank"):
    """A new leader's first entry, which establishes the commit index."""


class ChangeVoters(CommandBase, frozen=True, tag="change_voters"):
    """Record the voter set in `Entry.voters`. Does not require a session.

    Raft adopts the voters before the entry is applied. `by` is the requesting operator, or None for
    an automatic change. Only a cluster's first entry has `format` and `timing`.
    """

    by: Actor | None = None
    format: Format | UnsetType = UNSET
    timing: Timing | UnsetType = UNSET


class OpenSession(CommandBase, frozen=True, tag="open_session"):
    """Open a session for `owner` and close those from its earlier boots.

    Returns `SessionOpened`. Does not require a session.
    """

    owner: NodeId
    boot: Index


class ExpireSession(CommandBase, frozen=True, tag="expire_session"):
    """Close a session unless it was used after `last_index`, the last use the leader saw."""

    session: Index
    last_index: Index


class JoinMember(CommandBase, frozen=True, tag="join_member"):
    """Announce a node's boot, or update the record of its current boot.

    `key` is the SHA-256 of the node's SPKI, or None in a cluster without keys. The first member's
    key is trusted as given. A new boot requeues earlier claims without counting an attempt.

    Refused for an outdated boot, a second process with the same boot number, an unadmitted node, a
    different key, an unsupported state format or invalid relays.
    """

    node: NodeId
    name: NodeId
    boot_record: Boot = msgspec.field(name="life")
    key: Sha256 | None = None


class AddWork(CommandBase, frozen=True, tag="add_work"):
    """Queue a work item. Returns `Queued`.

    Once `depends_on` has completed, any node that meets `needs` can claim the item, or only
    `target` if set. `by` is the requesting operator, or None for a controller.

    Refused for a second open training job on the same track; a duplicate match; an unknown model,
    shard or dependency; a full queue; or too many pending items of this kind.
    """

    config: ConfigName
    payload: Payload
    priority: Annotated[int, msgspec.Meta(ge=0, le=1000)]
    max_attempts: Annotated[int, msgspec.Meta(ge=1, le=100)]
    timeout_s: Annotated[int, msgspec.Meta(ge=1, le=7 * 86_400)]
    needs: Needs = Needs()
    depends_on: Annotated[tuple[Index, ...], msgspec.Meta(max_length=MAX_DEPENDENCIES)] = ()
    target: NodeId | None = None
    by: Actor | None = None


class ClaimWork(CommandBase, frozen=True, tag="claim_work"):
    """Claim up to `slots` items of `kinds`, highest priority first. Returns `Claimed`.

    `skip` lists the (kind, configuration) pairs that the node is backing off from (format 12).
    """

    node: NodeId
    boot: Index
    kinds: Annotated[tuple[Kind, ...], msgspec.Meta(min_length=1, max_length=8)]
    slots: Annotated[int, msgspec.Meta(ge=1, le=256)]
    skip: (
        Annotated[tuple[tuple[Kind, ConfigName], ...], msgspec.Meta(max_length=96)] | UnsetType
    ) = UNSET


class CompleteWork(CommandBase, frozen=True, tag="complete_work"):
    """Submit a claimed item's result, publishing the model or recording the match.

    Repeating the command with the same claim succeeds and changes nothing.
    """

    item: Index
    claim: Index
    outcome: Outcome


class ReturnWork(CommandBase, frozen=True, tag="return_work"):
    """Requeue a claimed item without counting the attempt, as on a drain or shutdown.

    `left` is the hash of a checkpoint from which the next attempt can resume.
    """

    item: Index
    claim: Index
    reason: Reason
    left: Sha256 | UnsetType = UNSET


class FailWork(CommandBase, frozen=True, tag="fail_work"):
    """Requeue an item after a failed attempt, or fail it permanently after `max_attempts`.

    The node is excluded from retries as long as another member can run the item.
    """

    item: Index
    claim: Index
    reason: Reason


class ExpireClaim(CommandBase, frozen=True, tag="expire_claim"):
    """Fail an attempt, like `FailWork`, because its lease expired."""

    item: Index
    claim: Index


class ReapClaim(CommandBase, frozen=True, tag="reap_claim"):
    """Fail an attempt, like `FailWork`, because it exceeded the item's timeout."""

    item: Index
    claim: Index


class ReleaseWork(CommandBase, frozen=True, tag="release_work"):
    """Drop a pending item's target and exclusions because no preferred node has claimed it.

    `card` also drops its GPU requirement. `excused` means that the target is known to be
    unavailable, so it is not recorded as failing (format 16).
    """

    item: Index
    card: bool | UnsetType = UNSET
    excused: bool | UnsetType = UNSET


class EvictWork(CommandBase, frozen=True, tag="evict_work"):
    """Remove finished items from the state. Unknown and unfinished items are ignored."""

    items: Annotated[tuple[Index, ...], msgspec.Meta(min_length=1, max_length=512)]


class RegisterShard(CommandBase, frozen=True, tag="register_shard"):
    """Add a finished shard to the index. Returns `ShardKept`, and is idempotent.

    A stale claim only marks the shard as late, so no games are discarded. Offline self-play uses 0
    for `item` and `claim`. Refused if the games overlap another shard of the same run.
    """

    item: Count
    claim: Count
    shard: ShardFacts


class ForgetShards(CommandBase, frozen=True, tag="forget_shards"):
    """Remove lost or dropped shards from the index. Their games are excluded from the totals.

    `only_dropped` protects shards that were undropped while this command was in flight.
    """

    shards: ShardBatch
    only_dropped: bool | UnsetType = UNSET


class ScheduleRetirement(CommandBase, frozen=True, tag="schedule_retirement"):
    """Start the grace period of the shards registered up to log index `through`.

    Replaces the configuration's previous schedule. 0 cancels it.
    """

    config: ConfigName
    through: Count


class RetireShards(CommandBase, frozen=True, tag="retire_shards"):
    """Remove shards outside the training window from the index, keeping them in the totals.

    Their files can then be deleted. Unknown shards and other configurations are ignored.
    """

    config: ConfigName
    shards: ShardBatch


class RetireModels(CommandBase, frozen=True, tag="retire_models"):
    """Remove old models from the registry, except those in use or awaiting a verdict."""

    models: Annotated[tuple[Sha256, ...], msgspec.Meta(min_length=1, max_length=512)]


class EndorsePromotion(CommandBase, frozen=True, tag="endorse_promotion"):
    """Add a voter's endorsement to a certified promotion, replacing any earlier one."""

    model: Sha256
    endorsement: Endorsement


class RegisterEvidenceFile(CommandBase, frozen=True, tag="register_evidence_file"):
    """Record that `node` has stored the verdicts of `models` in a file, which is then replicated.

    It replaces any file whose models have not been compacted. Refused unless `file` is the hash of
    the current verdicts.
    """

    file: Sha256
    node: NodeId
    models: Annotated[tuple[Sha256, ...], msgspec.Meta(min_length=1, max_length=512)]


class CompactModels(CommandBase, frozen=True, tag="compact_models"):
    """Remove from the model rows what an evidence file holds, and their obsolete replica lists.

    If one of the verdicts has changed since the file was registered, the file is dropped instead.
    """

    file: Sha256


class ReportFiles(CommandBase, frozen=True, tag="report_files"):
    """Report the files that a node has gained or lost. Unknown files are ignored."""

    node: NodeId
    has: Annotated[tuple[Sha256, ...], msgspec.Meta(max_length=512)] = ()
    lacks: Annotated[tuple[Sha256, ...], msgspec.Meta(max_length=512)] = ()


class SetGenerator(CommandBase, frozen=True, tag="set_generator"):
    """Set the self-play model for future claims.

    Nodes without a GPU play `cpu_model` instead, if it is set (format 13).
    """

    config: ConfigName
    model: Sha256
    reason: Reason
    cpu_model: Sha256 | UnsetType = UNSET


class SetCpuChampion(CommandBase, frozen=True, tag="set_cpu_champion"):
    """Replace the CPU champion, which must still be `previous`. None clears it (format 16).

    If a panel tested the model, `verdict` has its certificate (format 17). From format 18, every
    winner has a verdict, and a model without one is appointed. The verdict is not stored, because
    the model remains a candidate for champion.
    """

    config: ConfigName
    model: Sha256 | None
    previous: Sha256 | None
    reason: Reason
    verdict: Verdict | UnsetType = UNSET


class StartTest(CommandBase, frozen=True, tag="start_test"):
    """Record that `model` is tested for `title`, which `holder` must still have (format 18)."""

    config: ConfigName
    model: Sha256
    title: TitleName
    holder: Sha256 | None


class Promote(CommandBase, frozen=True, tag="promote"):
    """Promote `model` to champion. `titles.py` describes when it also takes the CPU title.

    Refused unless `verdict.against` is the current champion, or if the model has an open panel and
    the verdict lacks a valid certificate.
    """

    config: ConfigName
    model: Sha256
    verdict: Verdict


class Reject(CommandBase, frozen=True, tag="reject"):
    """Record that `model` failed evaluation ("rejected") or was skipped ("undecided")."""

    config: ConfigName
    model: Sha256
    verdict: Verdict


class OpenPanel(CommandBase, frozen=True, tag="open_panel"):
    """Assign a candidate to a panel, and discard its earlier promotion matches.

    Refused unless every member is schedulable and has the listed key.

    Attributes:
        baseline_simulations: Replaces `terms.simulations` against the baselines (format 15).
    """

    terms: Terms
    baseline_simulations: Simulations | UnsetType = UNSET


class StartStage(CommandBase, frozen=True, tag="start_stage"):
    """Start a panel's next stage, or restart it, if the panel has agreed on `number` stages."""

    candidate: Sha256
    number: Count
    kind: StageKind
    tasks: Tasks


class ConfirmStage(CommandBase, frozen=True, tag="confirm_stage"):
    """Report the results that `node` derived from the stage's hashgraph."""

    candidate: Sha256
    stage: Index
    node: NodeId
    results: Results


class ProposePromotion(CommandBase, frozen=True, tag="propose_promotion"):
    """Ask a panel's members to vote on its evidence."""

    evidence: Evidence


class CastVote(CommandBase, frozen=True, tag="cast_vote"):
    """Record a member's first vote on its panel's proposal. Refused for an invalid signature."""

    candidate: Sha256
    vote: Vote


class AbandonPanel(CommandBase, frozen=True, tag="abandon_panel"):
    """Close a panel that cannot finish.

    Its results are discarded, unless an uncertified test continues from them (`fall_back`, format
    15). `nodes` lists the members that kept it from finishing (format 15).
    """

    candidate: Sha256
    panel: Index
    reason: Reason
    nodes: Annotated[tuple[NodeId, ...], msgspec.Meta(max_length=MAX_PANEL_SIZE)] | UnsetType = (
        UNSET
    )
    fall_back: bool | UnsetType = UNSET


class RefillSeats(CommandBase, frozen=True, tag="refill_seats"):
    """Give a panel's seats to other nodes, and restart the stage or vote that is in progress.

    The agreed stages are kept. Refused for an excluded seat, and for a node that is not schedulable
    or has contributed to another seat.
    """

    candidate: Sha256
    panel: Index
    seats: Annotated[
        tuple[tuple[Position, NodeId], ...], msgspec.Meta(min_length=1, max_length=MAX_PANEL_SIZE)
    ]


class FailAudit(CommandBase, frozen=True, tag="fail_audit"):
    """Discard a member's results in a panel, and optionally quarantine it."""

    candidate: Sha256
    node: NodeId
    finding: Reason
    quarantine: bool


_EncodedEvent = Annotated[bytes, msgspec.Meta(max_length=MAX_EVENT_BYTES)]


class ReportFork(CommandBase, frozen=True, tag="report_fork"):
    """Quarantine `node`, which signed two conflicting events in the current stage of a panel."""

    candidate: Sha256
    node: NodeId
    proof: tuple[_EncodedEvent, _EncodedEvent]


class ReleaseNode(Operation, frozen=True, tag="release_node"):
    """Release a node from quarantine and forget its offences."""

    node: NodeId


class PassCheck(CommandBase, frozen=True, tag="pass_check"):
    """Record that `node` passed the known-answer check.

    This releases a node that failed the check in an earlier boot.
    """

    node: NodeId
    boot: Index


class FailCheck(CommandBase, frozen=True, tag="fail_check"):
    """Quarantine `node` for a wrong answer, and withdraw its results since its last pass.

    If it has never passed, they are withdrawn from `started_at_index`, when its worker started.
    """

    node: NodeId
    boot: Index
    started_at_index: Count
    error: Reason


Command = (
    NoOp
    | ChangeVoters
    | OpenSession
    | ExpireSession
    | JoinMember
    | CreateToken
    | ExpireToken
    | AdmitMember
    | RevokeMember
    | ChangeRole
    | SetTiming
    | ShareSettings
    | TransferLeadership
    | RaiseFormat
    | SetNodeMode
    | RestartNode
    | ResetCircuits
    | SetConfigMode
    | AddWork
    | ClaimWork
    | CompleteWork
    | ReturnWork
    | FailWork
    | ExpireClaim
    | ReapClaim
    | ReleaseWork
    | CancelWork
    | RetryWork
    | EvictWork
    | RegisterShard
    | ForgetShards
    | RetireShards
    | RetireModels
    | EndorsePromotion
    | RegisterEvidenceFile
    | CompactModels
    | ReportFiles
    | SetGenerator
    | Promote
    | Reject
    | SetChampion
    | ImportGames
    | ImportNetwork
    | LeaveCluster
    | RollBack
    | DropGames
    | UndropGames
    | ScheduleRetirement
    | OpenPanel
    | StartStage
    | ConfirmStage
    | ProposePromotion
    | CastVote
    | AbandonPanel
    | RefillSeats
    | FailAudit
    | ReportFork
    | ReleaseNode
    | RecordAction
    | PassCheck
    | FailCheck
    | SetCpuChampion
    | StartTest
)

_decoder: msgspec.msgpack.Decoder[Command] = msgpack_decoder(Command)
_struct_fields = cache(msgspec.structs.fields)  # Cached because every audit record needs it.


def encode_command(command: Command) -> bytes:
    """Encode a command for the Raft log.

    msgspec validates only when decoding, so the result is decoded again. An invalid entry in the
    log would stop every node.

    Raises:
        CommandError: The command is too large or a field is out of range.
    """
    try:
        data = formats.encode(command)
    except OverflowError as error:
        raise CommandError(f"Cannot encode {type(command).__name__}: {error}.") from error
    if len(data) > MAX_COMMAND_BYTES:
        raise CommandError(
            f"{type(command).__name__} is {len(data)} bytes; the limit is {MAX_COMMAND_BYTES}."
        )
    decode_command(data)
    return data


def decode_command(data: bytes) -> Command:
    """Decode a command. Raise `CommandError` if it is unknown or invalid."""
    try:
        return _decoder.decode(data)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise CommandError(f"Cannot decode command: {error}.") from error


def audit_actor(command: Command) -> Actor | None:
    """Return the actor to record in the audit log, or None if the command is not audited."""
    match command:
        case Operation(by=by) | AddWork(by=by) | ChangeVoters(by=by):
            return by
        case _:
            return None


def describe_command(command: Command) -> str:
    """Format a command's tag and non-default fields for the audit log, abbreviating hashes."""
    fields = [
        f"{field.name}={_abbreviate(value)}"
        for field in _struct_fields(type(command))
        if field.name != "by" and (value := getattr(command, field.name)) != field.default
    ]
    return " ".join([str(command.__struct_config__.tag), *fields])


def _abbreviate(value: object) -> str:
    if isinstance(value, ShardFacts):
        value = value.sha256
    if isinstance(value, msgspec.Struct):
        return str(value.__struct_config__.tag or value)
    text = str(value)
    return text[:12] if len(text) == 64 else text


def truncate_reason(text: str) -> Reason:
    """Collapse text to one line and truncate it to fit a `reason` field."""
    line = " ".join(text.split())
    return line if len(line) <= 500 else line[:499] + "…"
