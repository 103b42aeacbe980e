"""Command base classes and state format versioning for mixed-version clusters.

All nodes apply the same entries and compare digests of every row, including cached command
results. A node stops at a command that it cannot decode. Changes to rows, commands or results must
therefore wait until every node supports them:

1. List the change in `SINCE` under the next format, and raise `NEWEST`.
2. Append new fields as `field: T | UnsetType = UNSET`. Unset fields are not encoded, so existing
   rows keep their bytes. In an array-encoded row, all preceding fields must be set too, if only
   to None.
3. Gate the field, command or behavior: in this package on `parameters.current.format`, and
   elsewhere on a name in `features.py`. The leader upgrades the format automatically
   (`raft/autopilot.py`) once all nodes support it.
4. Migrate existing rows in `apply_members.raise_format`, which all nodes run at the same index.
   An upgrade can skip formats, so migrate whenever it reaches or passes the new one.

`tests/released` replays logs from released versions to catch ungated changes.
"""

from typing import Annotated, Any, cast

import msgspec
from msgspec import UNSET
from msgspec.structs import astuple

NodeId = Annotated[str, msgspec.Meta(min_length=1, max_length=64)]
Index = Annotated[int, msgspec.Meta(ge=1, le=2**53)]
Reason = Annotated[str, msgspec.Meta(max_length=500)]
Format = Annotated[int, msgspec.Meta(ge=1, le=1_000_000)]

Actor = Annotated[str, msgspec.Meta(min_length=1, max_length=64)]
"""The origin of a command: an operator ID, a controller name, or a node ID for its local socket.

The proposer authenticates the actor. The state machine rejects revoked actors.
"""


class CommandError(ValueError):
    """A command cannot be encoded, decoded or used in the current state format."""


class CommandBase(
    msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, tag_field="do"
):
    """Base of every command."""


class Operation(CommandBase, frozen=True):
    """Base class of operator commands, which are recorded in the audit log."""

    by: Actor


PARTIAL_MATCHES = 2
"""Matches can be played and recorded in chunks."""

LOST_FILES = 2
"""Shards with no remaining replica are removed from the index."""

REPLICA_TRACKING = 3
"""Tracks replicas and certificate signers, retires old shards, and allows 5,000 live items."""

IMPORTS = 4
"""Games and models can be imported."""

GOSSIPED_BLOCKERS = 4
"""Nodes gossip which kinds of work they cannot claim, and why."""

SINGLE_CIRCUIT_RESET = 4
"""Circuit breakers can be reset individually."""

CPU_FALLBACK = 5
"""A pending item's GPU requirement can be dropped."""

SHARD_QUALITY = 6
"""Shards record data quality metrics."""

ARCHITECTURE_NAMES = 6
"""Models record their architecture."""

WARM_STARTS = 6
"""A configuration can start from games played by a baseline."""

PRESET_SELECTION = 7
"""A training job without a parent can specify a preset."""

EXIT_REASONS = 8
"""Nodes report how their previous boot ended."""

GOSSIPED_CIRCUITS = 8
"""Nodes gossip their number of open circuit breakers."""

LOOKAHEAD_MODELS = 9
"""All nodes can load models with lookahead features, such as `scout`."""

SAFE_OPERATIONS = 10
"""Adds rollback, dropped games, delayed retirement, reusable tokens and departed members."""

RESULT_CODES = 11
"""Stores result codes and arguments instead of English text, and each setting's history."""

LEARNING_CONTROLS = 12
"""Adds model transfer, large-board lookahead, job options, game statistics and rating matches."""

GPU_MODELS = 13
"""Adds concurrent training tracks, a separate self-play model for CPUs, and placement by cost."""

PANELS = 14
"""Adds evaluation panels, promotion certificates and quarantine."""

CHECKED_REPORTS = 15
"""Reports are checked against the requested work, and sessions are limited per node."""

PANEL_REFILLS = 15
"""Panels refill seats and can fall back. Failures and match results are recorded per node."""

FROZEN_MATCHES = 15
"""A verdict freezes the model's promotion matches."""

LARGE_QUEUES = 15
"""Allows 20,000 live items."""

ENDORSEMENTS = 15
"""Voters endorse promotion certificates under the cluster root."""

EVIDENCE_FILES = 15
"""The checks and evidence of old verdicts move from the state to replicated files."""

FINE_TUNING = 15
"""Training jobs can fine-tune, and imported models record their architecture."""

SMALL_GAINS = 15
"""The promotion test detects small gains, and uses fewer simulations than the baseline matches."""

RATING_ANCHORS = 15
"""Every node can play the rating anchors, which evaluation matches may name as their opponent."""

RECORDED_ACTIONS = 15
"""The audit log accepts actions that were taken outside the cluster."""

KNOWN_ANSWERS = 16
"""Nodes report their known-answer checks. A failure withdraws the results since the last pass."""

DECIDED_TALLIES = 16
"""Each evaluator's results outlast the verdict, for the most recent tests."""

EXCUSED_ABSENCES = 16
"""A match that its node had no chance to claim does not count as that node's failure."""

CPU_CHAMPIONS = 16
"""While the champion needs a GPU, the smaller models compete for a title of their own."""

SHARD_COSTS = 16
"""Shards record the compute time that they took."""

CONCURRENT_TRACKS = 16
"""A node can concurrently train a configuration's tracks and play its assigned matches."""

INDEXED_OPENINGS = 16
"""Every node can derive a panel's openings from their indices."""

UNDECIDED_OPENINGS = 17
"""Matches skip the openings that the first player can win in one turn."""

LOOKAHEAD_VERSION_2 = 17
"""All nodes can load models with version 2 of the lookahead features."""

TITLES = 17
"""The CPU champion has the champion's history, panels and rollback, and is tested at equal time."""

CONCURRENT_MATCHES = 17
"""A node can claim several matches of one configuration, even if they are not assigned to it."""

CHECKPOINT_AUTHORS = 17
"""A failed known-answer check also withdraws the training checkpoints that the node published."""

TARGET_ENTROPY = 17
"""Training results include the entropy of the policy targets."""

BUILTIN_OPPONENT = 17
"""Every node can play a match against its built-in model, without an import."""

STORED_TITLES = 18
"""Both titles have a holder at all times, and each test records its title."""

INHERITED_WEIGHTS = 18
"""A training job with a parent and a preset starts that architecture from the parent."""

TRAINING_THREADS = 18
"""A small model trains on one thread for each 128 samples of its batch."""

GROWTH_TRIALS = 18
"""Adds the presets `scout32` and `scout48`, and the growth track."""

JOB_DURATIONS = 19
"""A completed claim records the seconds that its job reported."""

SERVED_TESTS = 19
"""Tests have a fixed length, and two models play the served search from even openings."""

RETESTED_PROMOTIONS = 19
"""A title is withdrawn and tested again if its only evaluator fails the known-answer check."""

REJECTED_COPIES = 19
"""A rollback also rejects the copies on other tracks, unless the track has won a title since."""

DEEP_SELFPLAY = 19
"""A self-play item names its search rule."""

MODEL_OPPONENTS = 19
"""Workers accept a model as the opponent in a self-play item."""

SERVED_HISTORY = 19
"""The CPU title remembers every former holder that still has a row."""

INITIAL_PARAMETERS = 19
"""A new cluster's first entry sets its state format and timing."""

CONTINUED_MODELS = 19
"""An import can record the games behind its model, whose training then continues."""

NEWEST = 19
"""The newest format that this version supports."""

RELEASED = (1, 9, 14, 15, 16, 17, 18)
"""The newest format of each release. A cluster uses the others only during an upgrade."""

MIN_WORKING_FORMAT = 18
"""The oldest format in which this version works. Below it, a node only replays, votes and upgrades.

It is the previous release's format, so that a cluster keeps training during that upgrade.
"""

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
    "ClaimWork.skip": LEARNING_CONTROLS,
    "EvaluationWork.rating": LEARNING_CONTROLS,
    "SelfplayWork.options": LEARNING_CONTROLS,
    "ShardFacts.stats": LEARNING_CONTROLS,
    "TrainingOutcome.loss_spikes": LEARNING_CONTROLS,
    "TrainingWork.source_elos": LEARNING_CONTROLS,
    "TrainingWork.weighting": LEARNING_CONTROLS,
    "TransferOutcome": LEARNING_CONTROLS,
    "TransferWork": LEARNING_CONTROLS,
    "Abilities.core_gflops": GPU_MODELS,
    "Abilities.gpu_gflops": GPU_MODELS,
    "Abilities.gpu_memory_bytes": GPU_MODELS,
    "Needs.gflop": GPU_MODELS,
    "Needs.gpu_memory_bytes": GPU_MODELS,
    "SetGenerator.cpu_model": GPU_MODELS,
    "TrainingOutcome.track": GPU_MODELS,
    "TrainingWork.track": GPU_MODELS,
    "AbandonPanel": PANELS,
    "Boot.panel_key": PANELS,
    "CastVote": PANELS,
    "ConfirmStage": PANELS,
    "EvaluationWork.task": PANELS,
    "FailAudit": PANELS,
    "OpenPanel": PANELS,
    "ProposePromotion": PANELS,
    "ReleaseNode": PANELS,
    "ReportFork": PANELS,
    "StartStage": PANELS,
    "TaskResult": PANELS,
    "Verdict.nodes": PANELS,
    "panels": PANELS,
    "AbandonPanel.fall_back": PANEL_REFILLS,
    "AbandonPanel.nodes": PANEL_REFILLS,
    "PanelMember.first_stage": PANEL_REFILLS,
    "PanelMember.predecessors": PANEL_REFILLS,
    "RefillSeats": PANEL_REFILLS,
    "abandonments": PANEL_REFILLS,
    "failures": PANEL_REFILLS,
    "tallies": PANEL_REFILLS,
    "EndorsePromotion": ENDORSEMENTS,
    "Verdict.endorsement": ENDORSEMENTS,
    "CompactModels": EVIDENCE_FILES,
    "RegisterEvidenceFile": EVIDENCE_FILES,
    "Verdict.archived": EVIDENCE_FILES,
    "evidence_files": EVIDENCE_FILES,
    "ImportNetwork.architecture": FINE_TUNING,
    "TrainingWork.fine_tune": FINE_TUNING,
    "OpenPanel.baseline_simulations": SMALL_GAINS,
    "RecordAction": RECORDED_ACTIONS,
    "FailCheck": KNOWN_ANSWERS,
    "PassCheck": KNOWN_ANSWERS,
    "passed_checks": KNOWN_ANSWERS,
    "decided_tallies": DECIDED_TALLIES,
    "ReleaseWork.excused": EXCUSED_ABSENCES,
    "SetCpuChampion": CPU_CHAMPIONS,
    "SetCpuChampion.verdict": TITLES,
    "SetChampion.title": TITLES,
    "EqualTime": TITLES,
    "EqualTimeOutcome": TITLES,
    "Terms.champion_simulations": TITLES,
    "cpu_histories": TITLES,
    "RollBack.title": TITLES,
    "RollBack.restored": TITLES,
    "TrainingOutcome.holdout_target_entropy": TARGET_ENTROPY,
    "TrainingOutcome.track=None": TARGET_ENTROPY,
    "ShardFacts.cost_ms": SHARD_COSTS,
    "ImportNetwork.lookahead_version": LOOKAHEAD_VERSION_2,
    "StartTest": STORED_TITLES,
    "title_tests": STORED_TITLES,
    "ServedOutcome": SERVED_TESTS,
    "ChangeVoters.format": INITIAL_PARAMETERS,
    "ChangeVoters.timing": INITIAL_PARAMETERS,
    "ImportNetwork.earlier_games": CONTINUED_MODELS,
    "SelfplayOptions.rule": DEEP_SELFPLAY,
}
"""The format that introduced each "Command", "Struct.field" or "table" added after format 1."""


class FormatError(CommandError):
    """The cluster uses a state format that this version does not support."""

    def __init__(self, used: int) -> None:
        super().__init__(
            f"The cluster uses state format {used}, but this version of ringrift supports up to "
            f"{NEWEST}. Upgrade ringrift on this machine."
        )


def require(command: CommandBase, active: int) -> None:
    """Raise `CommandError` if any part of a command needs a format newer than `active`."""
    if active < NEWEST and (needed := _required_format(command)) > active:
        raise CommandError(
            f"{type(command).__name__} needs format {needed}, but the cluster uses state "
            f"format {active}. Upgrade every node first, and finalize the upgrade; "
            "`ringrift members` lists their builds and format holds."
        )


def _required_format(value: object) -> int:
    if isinstance(value, tuple):
        return max(map(_required_format, cast(_AnyTuple, value)), default=1)
    if not isinstance(value, msgspec.Struct):
        return 1
    name, needed = type(value).__name__, 1
    for field in value.__struct_fields__:
        inner = getattr(value, field)
        if inner is not UNSET:
            needed = max(needed, SINCE.get(f"{name}.{field}", 1), _required_format(inner))
        if inner is None:  # A field can become optional in a later format.
            needed = max(needed, SINCE.get(f"{name}.{field}=None", 1))
    return max(needed, SINCE.get(name, 1))


_NESTED = (msgspec.Struct, tuple)
_AnyTuple = tuple[Any, ...]


class _UnsetFieldError(Exception):
    """An array-encoded struct has an unset field, which msgspec cannot omit."""


def _reject_value(value: object) -> None:
    raise (
        _UnsetFieldError
        if value is UNSET
        else NotImplementedError(f"{type(value)} cannot be encoded")
    )


_encoder = msgspec.msgpack.Encoder(order="deterministic", enc_hook=_reject_value)


def encode(value: object) -> bytes:
    """Return the canonical encoding of a row or command, omitting unset fields.

    A map-encoded struct must not grow from 15 fields to 16, as `ConfigRow` and `Member` would.
    msgspec chooses the header before it omits fields, so the digests of old rows would change.
    """
    try:
        return _encoder.encode(value)
    except _UnsetFieldError:
        return _encoder.encode(_trim_unset(value))


def _trim_unset(value: Any) -> Any:
    """Recursively remove trailing unset fields from array-encoded structs."""
    if isinstance(value, tuple):
        return tuple(
            [
                _trim_unset(item) if isinstance(item, _NESTED) else item
                for item in cast(_AnyTuple, value)
            ]
        )
    if not value.__struct_config__.array_like:
        nested = {
            name: _trim_unset(item)
            for name in value.__struct_fields__
            if isinstance(item := getattr(value, name), _NESTED)
        }
        return msgspec.structs.replace(value, **nested)
    row = [_trim_unset(item) if isinstance(item, _NESTED) else item for item in astuple(value)]
    while row and row[-1] is UNSET:
        row.pop()
    tag = value.__struct_config__.tag
    return row if tag is None else [tag, *row]
