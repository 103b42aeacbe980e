"""What every command shares, and how rows and commands grow while nodes of two versions run.

All nodes apply the same entries and compare digests of what comes of them: of every row, byte for
byte, and of the sentences that commands were answered with. A node that meets a command it cannot
read stops. So a change to any of these waits until every node understands it:

1. Name it in `SINCE` under the next format, and let `NEWEST` be that.
2. A new field, of a row or of a command, comes last: `field: T | UnsetType = UNSET`. What is unset
   is not encoded, so rows without it stay as they were. Where a row is an array, whoever sets a
   field sets the unset ones before it, too.
3. Use the field, propose the command, or apply by the new rule only where `charter.agreed.format`
   says so. The leader raises that by itself (`raft/autopilot.py`) once all are ready.
4. Rows that the new format wants otherwise are rewritten when it is raised, by the one entry that
   all apply: `apply_members.raise_format`.

`tests/released` replays what released versions wrote, and notices a change that skipped this.
"""

from typing import Annotated, Any, cast

import msgspec
from msgspec import UNSET
from msgspec.structs import astuple

NodeId = Annotated[str, msgspec.Meta(min_length=1, max_length=64)]
Index = Annotated[int, msgspec.Meta(ge=1, le=2**53)]
Reason = Annotated[str, msgspec.Meta(max_length=500)]
Version = Annotated[str, msgspec.Meta(min_length=1, max_length=64)]
Format = Annotated[int, msgspec.Meta(ge=1, le=1_000_000)]

Actor = Annotated[str, msgspec.Meta(min_length=1, max_length=64)]
"""Who wants something: the id of an operator, of the node whose own socket was used, or the name of
the leader's controller. Whoever proposes has made sure of it; apply turns away the revoked."""


class CommandError(ValueError):
    """A command that cannot be logged or read; one sentence that says why."""


class CommandBase(
    msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, tag_field="do"
):
    """Base of every command."""


class Operation(CommandBase, frozen=True):
    """Base of what an operator may ask for: each leaves a line in the audit."""

    by: Actor


PARTIAL_MATCHES = 2
"""The format from which on a match may be played, and recorded, piece by piece."""

LOST_FILES = 2
"""The format from which on a shard leaves the index when nobody has its file any more."""

REPLICA_TRACKING = 3
"""The format from which on the state says who has which files and who can sign, old shards leave
the index, and 5,000 items may be live."""

IMPORTS = 4
"""The format from which on games and networks may be imported."""

GOSSIPED_BLOCKERS = 4
"""The format from which on nodes tell the others which work they may not claim, and why."""

SINGLE_CIRCUIT_RESET = 4
"""The format from which on a single circuit of a node may be reset."""

CPU_FALLBACK = 5
"""The format from which on work may be released from needing a graphics card."""

SHARD_QUALITY = 6
"""The format from which on the state says what the games of a shard are worth to learn from."""

ARCHITECTURE_NAMES = 6
"""The format from which on the state says which architecture a network has."""

WARM_STARTS = 6
"""The format from which on a configuration may begin with games of a baseline."""

PRESET_SELECTION = 7
"""The format from which on a fit may say with which architecture it begins."""

EXIT_REASONS = 8
"""The format from which on a node says how the life before ended."""

GOSSIPED_CIRCUITS = 8
"""The format from which on nodes tell the others how many of their circuits are open."""

LOOKAHEAD_MODELS = 9
"""The format from which on a fit may begin `scout`: all nodes can load networks with an outlook."""

SAFE_OPERATIONS = 10
"""Adds rollback, dropped games, delayed retirement, reusable tokens and departed members."""

RESULT_CODES = 11
"""Stores result codes and arguments instead of English text, and each setting's history."""

NEWEST = 11
"""The newest format that this version understands."""

SINCE: dict[str, int] = {
    "EvaluationWork.first_opening": PARTIAL_MATCHES,
    "ForgetShards": LOST_FILES,
    "ReleaseWork.card": CPU_FALLBACK,
    "ShardFacts.quality": SHARD_QUALITY,
    "TrainingOutcome.architecture": ARCHITECTURE_NAMES,
    "TrainingWork.preset": PRESET_SELECTION,
    "SelfplayWork.teacher": WARM_STARTS,
    "ConfigRow.teacher": WARM_STARTS,
    "ResetCircuits.circuit": SINGLE_CIRCUIT_RESET,
    "ImportGames": IMPORTS,
    "ImportNetwork": IMPORTS,
    "ImportNetwork.outlook": LOOKAHEAD_MODELS,
    "Model.imported": IMPORTS,
    "Boot.after": EXIT_REASONS,
    "Boot.signs": REPLICA_TRACKING,
    "Boot.ephemeral": REPLICA_TRACKING,
    "ReportFiles": REPLICA_TRACKING,
    "ReturnWork.left": REPLICA_TRACKING,
    "RetireShards": REPLICA_TRACKING,
    "RetireModels": REPLICA_TRACKING,
    "SetChampion": REPLICA_TRACKING,
    "ShareSettings": REPLICA_TRACKING,
    "retired": REPLICA_TRACKING,
    "settings": REPLICA_TRACKING,
    "Boot.instance": SAFE_OPERATIONS,
    "Boot.data": SAFE_OPERATIONS,
    "Boot.port_offset": SAFE_OPERATIONS,
    "Boot.root": SAFE_OPERATIONS,
    "CreateToken.reusable": SAFE_OPERATIONS,
    "CreateToken.ephemeral": SAFE_OPERATIONS,
    "DropGames": SAFE_OPERATIONS,
    "ForgetShards.only_dropped": SAFE_OPERATIONS,
    "LeaveCluster": SAFE_OPERATIONS,
    "Message": RESULT_CODES,
    "RollBack": SAFE_OPERATIONS,
    "ScheduleRetirement": SAFE_OPERATIONS,
    "SetChampion.restart_lineage": SAFE_OPERATIONS,
    "UndropGames": SAFE_OPERATIONS,
    "Verdict.rolled_back": SAFE_OPERATIONS,
}
"""What came after format 1: "Command", "Struct.field" or "table", and the format it came with."""


class FormatError(CommandError):
    """The cluster uses a format that this version does not understand; one sentence."""

    def __init__(self, used: int) -> None:
        super().__init__(
            f"The cluster's state has format {used}, and this version of ringrift understands "
            f"{NEWEST}; upgrade it on this machine."
        )


def require(command: CommandBase, agreed: int) -> None:
    """Raises CommandError when anything in a command is newer than the format agreed on."""
    if agreed < NEWEST and (needed := _needed_for(command)) > agreed:
        raise CommandError(
            f"{type(command).__name__} needs format {needed} of the state, but the cluster uses "
            f"format {agreed}. Upgrade every node first; `ringrift members` lists their builds."
        )


def _needed_for(value: object) -> int:
    if isinstance(value, tuple):
        return max(map(_needed_for, cast(_Any, value)), default=1)
    if not isinstance(value, msgspec.Struct):
        return 1
    name, needed = type(value).__name__, 1
    for field in value.__struct_fields__:
        inner = getattr(value, field)
        if inner is not UNSET:
            needed = max(needed, SINCE.get(f"{name}.{field}", 1), _needed_for(inner))
    return max(needed, SINCE.get(name, 1))


_NESTED = (msgspec.Struct, tuple)
_Any = tuple[Any, ...]


class _GapError(Exception):
    """Something unset stands in an array, where msgspec cannot leave it out."""


def _refuse(value: object) -> None:
    raise _GapError if value is UNSET else NotImplementedError(f"{type(value)} cannot be encoded")


_encoder = msgspec.msgpack.Encoder(order="deterministic", enc_hook=_refuse)


def encode(value: object) -> bytes:
    """The canonical encoding of a row or command, without what is unset."""
    try:
        return _encoder.encode(value)
    except _GapError:
        return _encoder.encode(_shortened(value))


def _shortened(value: Any) -> Any:
    """The same with every array cut where only unset fields follow."""
    if isinstance(value, tuple):
        return tuple(
            [_shortened(it) if isinstance(it, _NESTED) else it for it in cast(_Any, value)]
        )
    if not value.__struct_config__.array_like:
        nested = {
            name: _shortened(it)
            for name in value.__struct_fields__
            if isinstance(it := getattr(value, name), _NESTED)
        }
        return msgspec.structs.replace(value, **nested)
    row = [_shortened(it) if isinstance(it, _NESTED) else it for it in astuple(value)]
    while row and row[-1] is UNSET:
        row.pop()
    tag = value.__struct_config__.tag
    return row if tag is None else [tag, *row]
