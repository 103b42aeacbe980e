"""Decide which work items a node may claim, and apply its claims."""

from collections.abc import Collection
from dataclasses import dataclass, field
from typing import Literal

from msgspec.structs import replace

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.capacity import MissingCapability, find_missing_capability
from ringrift.cluster.state.formats import CONCURRENT_MATCHES, CONCURRENT_TRACKS, EXCUSED_ABSENCES
from ringrift.cluster.state.members import Member
from ringrift.cluster.state.results import Claimed, Effect, Refused
from ringrift.cluster.state.tables import LogPosition, Tables
from ringrift.cluster.state.work import (
    Claim,
    Item,
    Kind,
    SelfplayWork,
    training_track,
)
from ringrift.wire.events import WorkClaimed

EXCLUSIVE_KINDS: tuple[Kind, ...] = ("training", "evaluation")
"""Work kinds limited to one item per node and configuration, to spread them across nodes.

From format 16, training is limited to one item per track, because the tracks share their samples,
and matches that the leader assigned to the node are not limited. From format 17 no match is,
because a cluster's only GPU node would play all of a configuration's tests in turn.
"""

Rejection = Literal[
    "kind",
    "skipped",
    "unable",
    "gpu",
    "memory",
    "gpu_memory",
    "slow",
    "same",
    "excluded",
    "target",
    "paused",
    "waiting",
    "slots",
]
"""The reason that a claim skips a pending item.

    kind        The claim did not request this kind of work.
    skipped     The claim skips this kind of work for the item's configuration.
    unable      The node does not support this kind of work.
    gpu         The item requires a GPU and the node has none.
    memory      The node has too little memory.
    gpu_memory  The node's GPUs have too little memory.
    slow        The node would not finish the item within its timeout.
    same        The node already runs an item of this kind and configuration.
    excluded    The item failed on this node, and another node can run it.
    target      The item targets another node.
    paused      The configuration is paused.
    waiting     A dependency has not completed.
    slots       The item is eligible, but all requested slots are filled.
"""


@dataclass(slots=True)
class Claimant:
    """A node that requests work.

    Attributes:
        skip: The (kind, configuration) pairs that it declines.
        busy: The exclusive (configuration, kind) pairs that it runs, and their tracks.
    """

    member: Member
    kinds: tuple[Kind, ...]
    skip: Collection[tuple[Kind, str]] = ()
    busy: dict[tuple[str, Kind], set[str]] = field(default_factory=dict)

    def record_claim(self, item: Item) -> None:
        """Record that the node holds an item."""
        if item.kind in EXCLUSIVE_KINDS:
            self.busy.setdefault((item.config, item.kind), set()).add(training_track(item.payload))


def build_claimant(
    tables: Tables, member: Member, kinds: tuple[Kind, ...], skip: Collection[tuple[Kind, str]] = ()
) -> Claimant:
    """Build a claimant that accounts for the member's existing claims."""
    claimant = Claimant(member, kinds, skip)
    for item in tables.work.claimed_by(member.id):
        claimant.record_claim(item)
    return claimant


def claim_work(tables: Tables, command: c.ClaimWork, position: LogPosition) -> Effect:
    node = command.node
    member = tables.members.rows.get(node)
    if member is None or not member.is_node or member.boot != command.boot:
        return Effect(Refused.of("boot_not_current", node=node, boot=command.boot))
    if member.is_quarantined:
        return Effect(Refused.of("node_in_quarantine", node=node))
    if not member.is_schedulable:
        return Effect(Refused.of("node_not_active", node=node, mode=member.mode))
    claimant = build_claimant(tables, member, command.kinds, command.skip or ())
    claim = Claim(position.index, node, command.boot, position.at_ms)
    granted: list[int] = []
    events: list[WorkClaimed] = []
    rejections: dict[str, int] = {}
    for item in list(tables.work.pending()):
        reason = find_rejection(tables, claimant, item)
        if reason is None and len(granted) >= command.slots:
            reason = "slots"
        if reason is not None:
            rejections[reason] = rejections.get(reason, 0) + 1
            continue
        claimant.record_claim(_grant(tables, item, claim, member))
        granted.append(item.id)
        event = WorkClaimed(
            item=item.id, kind=item.kind, config=item.config, node=node, claim=position.index
        )
        events.append(event)
    return Effect(Claimed(position.index, tuple(granted), rejections), tuple(events))


def _grant(tables: Tables, item: Item, claim: Claim, member: Member) -> Item:
    if isinstance(item.payload, SelfplayWork):
        generator = tables.configs.rows[item.config].get_selfplay_model(has_gpu=member.has_gpu)
        item = replace(item, payload=replace(item.payload, weights=generator))
    return tables.work.grant(item, claim)


def find_rejection(tables: Tables, claimant: Claimant, item: Item) -> Rejection | None:
    """Return why a node cannot claim a pending item, or None if it can."""
    if item.kind not in claimant.kinds:
        return "kind"
    if (item.kind, item.config) in claimant.skip:
        return "skipped"
    missing = _find_missing_capability(claimant.member, item)
    if missing is not None:
        return missing
    node = claimant.member.id
    if tracks := claimant.busy.get((item.config, item.kind)):
        state_format = tables.parameters.current.format
        is_exclusive = state_format < CONCURRENT_TRACKS
        is_unlimited = item.kind == "evaluation" and (
            item.target is not None or state_format >= CONCURRENT_MATCHES
        )
        if is_exclusive or (training_track(item.payload) in tracks and not is_unlimited):
            return "same"
    if node in item.excluded and not item.panel_task and _has_alternative_node(tables, item):
        return "excluded"
    if item.target not in (None, node):
        return "target"
    if not tables.configs.is_active(item.config):
        return "paused"
    return "waiting" if item.waits_for else None


def is_excused(tables: Tables, member: Member, item: Item) -> bool:
    """Return whether a pause or other work keeps a node from claiming an item assigned to it.

    Self-play is no excuse, because a worker preempts it. Always false before format 16.
    """
    if tables.parameters.current.format < EXCUSED_ABSENCES:
        return False
    assert member.boot_record is not None, member
    held = [other for other in tables.work.claimed_by(member.id) if other.kind != "selfplay"]
    return (
        not tables.configs.is_active(item.config)
        or len(held) >= member.boot_record.abilities.slots
        # Training takes several slots, and the state does not record how many.
        or any(other.kind == "training" or other.config == item.config for other in held)
    )


def _find_missing_capability(member: Member, item: Item) -> MissingCapability | None:
    assert member.boot_record is not None, member
    return find_missing_capability(
        member.boot_record.abilities, item.kind, item.needs, item.timeout_s
    )


def _has_alternative_node(tables: Tables, item: Item) -> bool:
    return any(
        row.is_schedulable
        and row.id not in item.excluded
        and _find_missing_capability(row, item) is None
        for row in tables.members.rows.values()
    )
