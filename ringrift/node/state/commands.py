"""Everything that can be decided: the tagged union of commands, and its bounded encoding.

A command says what should be, with whatever it is conditional on; whether it still applies is for
`ClusterState.apply` to say. An unknown command or field means that a newer version wrote the log:
decoding raises and the node stops applying.
"""

from functools import cache
from typing import Annotated, Literal

import msgspec
from msgspec import UNSET, UnsetType

from ringrift.node.state import formats
from ringrift.node.state.charter import Timing
from ringrift.node.state.formats import (
    Actor,
    CommandBase,
    CommandError,
    Format,
    Index,
    NodeId,
    Operation,
    Reason,
)
from ringrift.node.state.members import Boot, Role
from ringrift.node.state.models import Verdict
from ringrift.node.state.shards import ShardFacts
from ringrift.node.state.work import MAX_DEPENDENCIES, Count, Kind, Needs, Outcome, Payload
from ringrift.wire.decoding import msgpack_decoder
from ringrift.wire.job import ConfigName, Sha256
from ringrift.wire.raft import MAX_COMMAND_BYTES

Seconds = Annotated[int, msgspec.Meta(ge=1, le=30 * 86_400)]


class SetNodeMode(Operation, frozen=True, tag="set_node_mode"):
    """Desired mode of a node: draining claims nothing more and hands in.

    With a deadline what runs may go on for so many seconds, counted by the node from when it sees
    this; without one it is handed in at once.
    """

    node: NodeId
    mode: Literal["active", "draining"]
    deadline_s: Seconds | None = None


class RestartNode(Operation, frozen=True, tag="restart_node"):
    """Raise the node's restart generation; the node ends when it sees one above its own."""

    node: NodeId


class ResetCircuits(Operation, frozen=True, tag="reset_circuits"):
    """Raise the node's circuit generation; it closes its circuits when it sees that.

    With `circuit` that one alone, unless it missed another reset.
    """

    node: NodeId
    circuit: Annotated[str, msgspec.Meta(min_length=1, max_length=100)] | UnsetType = UNSET


class SetConfigMode(Operation, frozen=True, tag="set_config_mode"):
    """Desired mode of a configuration, which is added to the state when it is new."""

    config: ConfigName
    mode: Literal["active", "paused"]


class CancelWork(Operation, frozen=True, tag="cancel_work"):
    """Cancel an item, pending or claimed, and with it what waits for it.

    The claiming node sees it and stops its child.
    """

    item: Index


class RetryWork(Operation, frozen=True, tag="retry_work"):
    """Queue a failed or cancelled item anew, with all its attempts. Answers `Queued`.

    What the item waited for, or whom it was meant for, is not asked again. Refused while an earlier
    retry of it is open, and for whatever `AddWork` would refuse.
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
    """Turn a member away for good: its sessions end, its claims go back unhurt.

    Refused for one that decides, for the last voter, and for the last operator.
    """

    member: NodeId


class ChangeRole(Operation, frozen=True, tag="change_role"):
    """Make a node voter-eligible or not, or an operator a viewer, or the reverse.

    A voter that becomes a node leaves the voters soon after, by the leader's autopilot. Refused
    from machine to person, for the last voter, and for the last operator.
    """

    member: NodeId
    role: Role


class SetTiming(Operation, frozen=True, tag="set_timing"):
    """Choose the profile of time from which every node derives its timeouts."""

    timing: Timing


Source = Annotated[str, msgspec.Meta(min_length=1, max_length=200)]
SettingName = Annotated[str, msgspec.Meta(pattern="^[a-z]{1,20}[.][a-z0-9_]{1,40}$")]
SettingValue = Annotated[str, msgspec.Meta(min_length=1, max_length=1_000)]


class ShareSettings(Operation, frozen=True, tag="share_settings"):
    """Have every leader go by these settings, as `section.field` and JSON, whatever its profile
    says."""

    values: Annotated[
        tuple[tuple[SettingName, SettingValue], ...], msgspec.Meta(min_length=1, max_length=200)
    ]


class TransferLeadership(Operation, frozen=True, tag="transfer_leadership"):
    """Have the leader of `term` hand over, to the voter `to` or to any other that can.

    Refused for one that is no voter, and where there is no other. Without effect when another term
    has begun: whatever led to the wish is over then.
    """

    term: Index
    to: NodeId | None = None


class RaiseFormat(Operation, frozen=True, tag="raise_format"):
    """Let the state use what format `format` brought (see `formats`).

    Refused unless every voter, and every node but those `without` which the others go on, says that
    it understands it. These are dead when this is proposed, and must be upgraded before they join
    again; version 64d2d05 stops at that field, as it should.
    """

    format: Format
    without: Annotated[tuple[NodeId, ...], msgspec.Meta(max_length=1_000)] | UnsetType = UNSET


class ExpireToken(Operation, frozen=True, tag="expire_token"):
    """Forget a token: its time has come, or an operator thinks better of it."""

    token: Sha256


class AdmitMember(Operation, frozen=True, tag="admit_member"):
    """Let `member` in by a token, and bind its id to the key (sha256 of its SPKI) it showed.

    `by` is the node at whose door it knocked. Uses the token up; the same again is answered as at
    first, another id or key is refused.
    """

    token: Sha256
    member: NodeId
    name: NodeId
    key: Sha256


class SetChampion(Operation, frozen=True, tag="set_champion"):
    """Make a network champion of its configuration without a test, or have none (`model` None).

    For an operator who knows better, and for a champion whose file nobody has any more. With
    `restart_lineage`, self-play and training also continue from the new champion.
    """

    config: ConfigName
    model: Sha256 | None
    reason: Reason
    restart_lineage: bool | UnsetType = UNSET


class RollBack(Operation, frozen=True, tag="roll_back"):
    """Undo the promotion of `champion`, and reject it and its descendants.

    The previous champion becomes the champion, self-play model and training parent. Refused if
    `champion` has been replaced in the meantime.
    """

    config: ConfigName
    champion: Sha256
    reason: Reason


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
    """Reverse `DropGames`."""

    config: ConfigName
    selection: Reason
    shards: ShardBatch


class ImportGames(Operation, frozen=True, tag="import_games"):
    """Put a shard into the index that was played elsewhere; `source` says where.

    Refused like any other when a game of it is there already, or may have been: when its file is
    from before `RegisterShard` would know that.
    """

    shard: ShardFacts
    written_ms: Count
    source: Source


class ImportNetwork(Operation, frozen=True, tag="import_network"):
    """Make a network that was trained elsewhere a candidate; `source` says where.

    Its file has so many `bytes`; `parent` is the network that it was trained from, and `state` the
    file of its optimiser. Refused for one that is known, and before format 9 with an `outlook`.
    """

    config: ConfigName
    model: Sha256
    bytes: Count
    parent: Sha256 | None
    state: Sha256 | None
    source: Source
    outlook: bool | UnsetType = UNSET


class NoOp(CommandBase, frozen=True, tag="blank"):
    """Nothing: a new leader's first entry, by which it learns what is committed."""


class ChangeVoters(CommandBase, frozen=True, tag="change_voters"):
    """Let those whom the entry itself names (`Entry.voters`) decide from now on.

    Consensus obeys an entry's voters before it is applied; the state only records them. Outside any
    session it needs none. `by` is the operator who asked for it, None when no person did.
    """

    by: Actor | None = None


class OpenSession(CommandBase, frozen=True, tag="open_session"):
    """Open a session for commands of `owner` in its life number `boot`.

    Ends the sessions of the owner's earlier boots. Answers `SessionOpened`. Needs no session.
    """

    owner: NodeId
    boot: Index


class ExpireSession(CommandBase, frozen=True, tag="expire_session"):
    """End a session unless it ran anything after `last_index`, what the leader saw when judging."""

    session: Index
    last_index: Index


class JoinMember(CommandBase, frozen=True, tag="join_member"):
    """A node says that it is up, or anew what it says of itself in this life.

    `key` is the sha256 of the key (SPKI) it is known by, None where nobody has one; that of the
    first member of all is taken as it is. A new life returns the claims of its earlier ones unhurt.
    Refused: a life that is over, a second process in the same life, whoever was never admitted or
    has another key, a version that does not understand the state's format, anchors that cannot be.
    """

    node: NodeId
    name: NodeId
    life: Boot
    key: Sha256 | None = None


class AddWork(CommandBase, frozen=True, tag="add_work"):
    """Queue one item. Answers `Queued`.

    It can be claimed once every item of `depends_on` is completed, by nodes that have what it
    `needs`; by `target` alone if one is named. `by` is the operator who asked for it, None when the
    leader's controllers did. Refused: a second open training item of a config; a second open or
    finished match of the same (candidate, opponent); an unknown network, shard or dependency; a
    full queue, or too many pending of its kind.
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
    """Claim up to `slots` items of `kinds`, highest priority first. Answers `Claimed`."""

    node: NodeId
    boot: Index
    kinds: Annotated[tuple[Kind, ...], msgspec.Meta(min_length=1, max_length=8)]
    slots: Annotated[int, msgspec.Meta(ge=1, le=256)]


class CompleteWork(CommandBase, frozen=True, tag="complete_work"):
    """Hand in a claimed item's outcome; it publishes the model or records the match.

    Repeating it with the same claim answers the same and changes nothing.
    """

    item: Index
    claim: Index
    outcome: Outcome


class ReturnWork(CommandBase, frozen=True, tag="return_work"):
    """Give a claimed item back unhurt (a drain, a stop): the attempt does not count.

    `left` is a file from which whoever claims it next can go on.
    """

    item: Index
    claim: Index
    reason: Reason
    left: Sha256 | UnsetType = UNSET


class FailWork(CommandBase, frozen=True, tag="fail_work"):
    """Give a claimed item back failed: pending again, or failed for good after `max_attempts`.

    The node that failed it does not get it again while another member can do it.
    """

    item: Index
    claim: Index
    reason: Reason


class ExpireClaim(CommandBase, frozen=True, tag="expire_claim"):
    """End a claim whose lease ran out in the leader's memory; otherwise like `FailWork`."""

    item: Index
    claim: Index


class ReapClaim(CommandBase, frozen=True, tag="reap_claim"):
    """End a claim that was worked on for longer than its item's timeout; else like `FailWork`."""

    item: Index
    claim: Index


class ReleaseWork(CommandBase, frozen=True, tag="release_work"):
    """Drop a pending item's target and exclusions: whom they favour does not come for it.

    With `card` it needs no graphics card any more, either.
    """

    item: Index
    card: bool | UnsetType = UNSET


class EvictWork(CommandBase, frozen=True, tag="evict_work"):
    """Forget ended items; those unknown or still live are left alone."""

    items: Annotated[tuple[Index, ...], msgspec.Meta(min_length=1, max_length=512)]


class RegisterShard(CommandBase, frozen=True, tag="register_shard"):
    """Put a finished shard into the index. Answers `ShardKept`.

    Games are never thrown away: a claim that is no longer current makes the shard late, no more.
    Item and claim 0 are those of games that a node played by itself while nobody led. Refused: a
    range of (run id, n) that overlaps another shard's. The same shard again is kept.
    """

    item: Count
    claim: Count
    shard: ShardFacts


class ForgetShards(CommandBase, frozen=True, tag="forget_shards"):
    """Remove lost or dropped shards from the index. Their games no longer count.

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
    """Take shards that are too old for any fit out of the index; their games count on.

    Their files may go. Those of other configurations, or not there, are left alone.
    """

    config: ConfigName
    shards: ShardBatch


class RetireModels(CommandBase, frozen=True, tag="retire_models"):
    """Take old networks out of the registry. Those still in use, or undecided, are left alone."""

    models: Annotated[tuple[Sha256, ...], msgspec.Meta(min_length=1, max_length=512)]


class ReportFiles(CommandBase, frozen=True, tag="report_files"):
    """A node says which files it has, and which it has no longer.

    Files that the state does not know are passed over.
    """

    node: NodeId
    has: Annotated[tuple[Sha256, ...], msgspec.Meta(max_length=512)] = ()
    lacks: Annotated[tuple[Sha256, ...], msgspec.Meta(max_length=512)] = ()


class SetGenerator(CommandBase, frozen=True, tag="set_generator"):
    """Let selfplay of `config` use `model` from the next claim on."""

    config: ConfigName
    model: Sha256
    reason: Reason


class Promote(CommandBase, frozen=True, tag="promote"):
    """Make `model` champion of its config; refused unless `verdict.against` is the champion now."""

    config: ConfigName
    model: Sha256
    verdict: Verdict


class Reject(CommandBase, frozen=True, tag="reject"):
    """Record that `model` did not pass ("rejected") or will not be judged ("undecided")."""

    config: ConfigName
    model: Sha256
    verdict: Verdict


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
)

_decoder: msgspec.msgpack.Decoder[Command] = msgpack_decoder(Command)
_fields_of = cache(msgspec.structs.fields)  # every voter describes each command of operators


def encode_command(command: Command) -> bytes:
    """The bytes that go into the log; raises CommandError when anything in it is out of bounds.

    Encoding alone checks nothing, so the bytes are read back: what cannot be read must never be
    logged, since every node would stop at it.
    """
    try:
        data = formats.encode(command)
    except OverflowError as error:
        raise CommandError(f"{type(command).__name__} cannot be written: {error}.") from error
    if len(data) > MAX_COMMAND_BYTES:
        raise CommandError(
            f"{type(command).__name__} has {len(data)} bytes; {MAX_COMMAND_BYTES} is the most."
        )
    decode_command(data)
    return data


def decode_command(data: bytes) -> Command:
    """The command in those bytes; raises CommandError when it is unknown or out of bounds."""
    try:
        return _decoder.decode(data)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise CommandError(f"A command cannot be read: {error}.") from error


def audit_actor(command: Command) -> Actor | None:
    """Who asked for what leaves a line in the audit; None for all that runs by itself."""
    match command:
        case Operation(by=by) | AddWork(by=by) | ChangeVoters(by=by):
            return by
        case _:
            return None


def describe_command(command: Command) -> str:
    """A command as one line: its name and what it says that is not usual, hashes cut short."""
    fields = [
        f"{field.name}={_short(value)}"
        for field in _fields_of(type(command))
        if field.name != "by" and (value := getattr(command, field.name)) != field.default
    ]
    return " ".join([str(command.__struct_config__.tag), *fields])


def _short(value: object) -> str:
    if isinstance(value, ShardFacts):
        value = value.sha256
    if isinstance(value, msgspec.Struct):
        return str(value.__struct_config__.tag or value)
    text = str(value)
    return text[:12] if len(text) == 64 else text


def truncate_reason(text: str) -> Reason:
    """`text` cut to what a `reason` may hold, on one line."""
    line = " ".join(text.split())
    return line if len(line) <= 500 else line[:499] + "…"
