"""Members and join tokens: who belongs to the cluster, what each may do, who is let in.

Machines (nodes, and nodes that may become voters) join with every boot; people (operators and
viewers) are only admitted. A member is known by its key once it was let in by a token; a cluster
none of whose members has a key is open, and takes whoever joins: that of a laptop.

A revoked or departed member keeps its row until the table is full. Then the oldest such row is
evicted, and its key is rejected like any unknown key.
"""

from collections.abc import Iterable, Iterator
from typing import Annotated, Literal

import msgspec
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from ringrift.node.state.results import Done, Effect, Refused
from ringrift.node.state.table import Table
from ringrift.node.state.work import Kind
from ringrift.wire.events import (
    MemberAdmitted,
    MemberRevoked,
    MemberRoleChanged,
    NodeCircuitsReset,
    NodeModeChanged,
    NodeRestartRequested,
    NodeStarted,
)
from ringrift.wire.job import RunId, Sha256
from ringrift.wire.join import Place, Role

MAX_MEMBERS = 1_000
"""Most members of one cluster."""
MAX_RELAYS = 3
"""Most nodes that one without inbound connections is reached through."""

Mode = Literal["active", "draining"]

NODE_ROLES: tuple[Role, ...] = ("node", "voter")

_Id = Annotated[str, msgspec.Meta(min_length=1, max_length=64)]


class Reach(msgspec.Struct, frozen=True, forbid_unknown_fields=True, gc=False):
    """How a node is reached: at its addresses, or through the anchors that it keeps streams to.

    A node that accepts connections has no anchors.
    """

    inbound: bool = True
    addresses: Annotated[tuple[Place, ...], msgspec.Meta(max_length=8)] = ()
    anchors: Annotated[tuple[_Id, ...], msgspec.Meta(max_length=MAX_RELAYS)] = ()


NO_REACH = Reach(inbound=False)


class Abilities(msgspec.Struct, frozen=True, forbid_unknown_fields=True, gc=False):
    """What work a node can do, how many items at a time (`slots`), and with what. `gpu` is its
    name, None without one."""

    kinds: Annotated[tuple[Kind, ...], msgspec.Meta(max_length=8)]
    slots: Annotated[int, msgspec.Meta(ge=1, le=1_024)]
    cores: Annotated[int, msgspec.Meta(ge=1, le=65_536)]
    memory_bytes: Annotated[int, msgspec.Meta(ge=0, le=2**53)]
    gpu: Annotated[str, msgspec.Meta(min_length=1, max_length=64)] | None = None


class Boot(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, gc=False):
    """What a node says of itself when it starts.

    `boot` counts its lives; `nonce` is drawn in each, so that two processes with one identity and
    the same count are told apart. `supports` is the newest format of the state it understands.
    `signs` is whether it can sign certificates, `ephemeral` whether its disk may go with it at any
    time: both from format 3 on. `after` says how the life before ended, if its sentinel saw that:
    from format 8 on. From format 10, `instance` is the provider's instance ID, and `data` and
    `port_offset` are its command-line options, for suggesting commands while it is down.
    `root` is the SHA-256 of the root certificate, which a restore checks the root key against.
    """

    boot: Annotated[int, msgspec.Meta(ge=1, le=2**53)]
    nonce: RunId
    version: Annotated[str, msgspec.Meta(min_length=1, max_length=64)]
    supports: Annotated[int, msgspec.Meta(ge=1, le=1_000_000)]
    abilities: Abilities
    reach: Reach = Reach()
    signs: bool | UnsetType = UNSET
    ephemeral: bool | UnsetType = UNSET
    after: Annotated[str, msgspec.Meta(max_length=100)] | UnsetType = UNSET
    instance: Annotated[str, msgspec.Meta(max_length=128)] | UnsetType = UNSET
    data: Annotated[str, msgspec.Meta(max_length=4096)] | UnsetType = UNSET
    port_offset: Annotated[int, msgspec.Meta(ge=0, le=65_535)] | UnsetType = UNSET
    root: Sha256 | UnsetType = UNSET


class Member(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    """One member.

    `key` is the sha256 of the public key (SPKI) that it is known by. `revoked` is the entry that
    turned it away, None while it belongs to the cluster. `life` is the newest life of a machine,
    begun at `joined_at_ms`; None before its first. `mode`, `deadline_s` and the
    generations are desired state: it drains while its `mode` is "draining", ends when it sees a
    restart generation above the one it started with, and closes its circuits, or only `circuit`,
    when it sees another circuit generation.

    `ephemeral` is set if its join token was ephemeral. `left` is the log index at which it left the
    cluster, and is cleared when it returns.
    """

    id: str
    name: str
    role: Role
    key: Sha256 | None = None
    revoked: int | None = None
    life: Boot | None = None
    joined_at_ms: int | None = None
    mode: Mode = "active"
    deadline_s: int | None = None
    restart_generation: int = 0
    circuits_generation: int = 0
    circuit: str | UnsetType = UNSET
    ephemeral: bool = False
    left: int | None = None

    @property
    def boot(self) -> int:
        """The number of its newest life, 0 before the first."""
        return 0 if self.life is None else self.life.boot

    @property
    def reach(self) -> Reach:
        """How it is reached in its newest life; before the first nobody reaches it."""
        return NO_REACH if self.life is None else self.life.reach

    @property
    def is_node(self) -> bool:
        """Whether it is a node that belongs to the cluster."""
        return self.may_connect and self.left is None

    @property
    def may_connect(self) -> bool:
        """Whether it is a node with a valid key, even if it has left the cluster."""
        return self.role in NODE_ROLES and self.revoked is None

    @property
    def expires(self) -> bool:
        """Whether it is an ephemeral non-voter, which leaves when it stops or stays unreachable."""
        declared = self.life is not None and self.life.ephemeral is True
        return self.is_node and self.role == "node" and (self.ephemeral or declared)

    @property
    def is_schedulable(self) -> bool:
        """Whether it may be given work."""
        return self.is_node and self.life is not None and self.mode == "active"


class Members:
    """Members by id."""

    def __init__(self) -> None:
        self.rows: Table[str, Member] = Table("members")

    @property
    def is_open(self) -> bool:
        """Whether whoever joins is taken, since nobody is known by a key."""
        return all(row.key is None for row in self.rows.values())

    def nodes(self) -> Iterator[Member]:
        """Nodes that belong to the cluster, in no order that counts."""
        return (row for row in self.rows.values() if row.is_node)

    def outdated_nodes(self, wanted: int, voters: Iterable[str]) -> list[str]:
        """Who does not understand a format of the state: by what nodes said in their newest lives.

        One that never started holds no state, unless it is a voter.
        """
        supports = {row.id: row.life.supports for row in self.nodes() if row.life}
        return [node for node in sorted({*supports, *voters}) if supports.get(node, 0) < wanted]

    def signers(self) -> list[str] | None:
        """The nodes that can sign certificates; None while not all have said whether they can."""
        signs = {row.id: row.life.signs for row in self.nodes() if row.life is not None}
        return None if UNSET in signs.values() else [node for node in signs if signs[node]]

    def count_active(self, role: Role) -> int:
        """How many have a role and are not revoked."""
        return sum(row.role == role and row.revoked is None for row in self.rows.values())

    def join(self, node: str, name: str, key: Sha256 | None, life: Boot, at_ms: int) -> Effect:
        """Begin a machine's life, or take what it says anew of the one it is in."""
        row = self.rows.get(node)
        refused = (
            self._may_not_join(node, row, key, life)
            or self._may_not_anchor(node, life.reach)
            or self._too_few_voters(node, life.reach)
        )
        if refused is not None:
            return Effect(refused)
        if row is None:
            role: Role = "node" if self.rows else "voter"
            self._make_room()
            row = Member(id=node, name=name, role=role, key=key)
        if row.life is not None and row.life.boot == life.boot and row.left is None:
            self.rows[node] = replace(row, name=name, life=life)
            effect = Effect(Done.of("node_updated", node=node))
        else:
            self.rows[node] = replace(row, name=name, life=life, joined_at_ms=at_ms, left=None)
            event = NodeStarted(node=node, boot=life.boot, after=life.after or "")
            effect = Effect(Done.of("node_started", node=node), (event,))
        if not life.reach.inbound:
            self._no_anchor(node)
        return effect

    def _may_not_join(
        self, node: str, row: Member | None, key: Sha256 | None, life: Boot
    ) -> Refused | None:
        if row is None:
            if self.rows and not (self.is_open and key is None):
                return Refused.of("node_not_admitted", node=node)
            return self._no_room()
        if not row.may_connect:
            return _not_a_node(row)
        if row.key != key:
            return Refused.of("key_mismatch", node=node)
        if life.boot < row.boot:
            return Refused.of("boot_outdated", node=node, current=row.boot, boot=life.boot)
        if row.life is not None and life.boot == row.boot and life.nonce != row.life.nonce:
            return Refused.of("node_already_running", node=node)
        return None

    def _may_not_anchor(self, node: str, reach: Reach) -> Refused | None:
        """Why these cannot be the anchors of a node, None when they can."""
        if reach.inbound and reach.anchors:
            return Refused.of("relays_unneeded", node=node)
        if len(set(reach.anchors)) < len(reach.anchors) or node in reach.anchors:
            return Refused.of("relays_invalid", node=node)
        for anchor in reach.anchors:
            row = self.rows.get(anchor)
            if row is None or not (row.is_node and row.reach.inbound):
                return Refused.of("relay_unreachable", relay=anchor)
        return None

    def _too_few_voters(self, node: str, reach: Reach) -> Refused | None:
        """A node behind anchors must hear of the quorum through more than one of it, if it can."""
        voters = {r.id for r in self.nodes() if r.role == "voter" and r.reach.inbound} - {node}
        wanted = min(2, len(voters), len(reach.anchors))
        if len(voters.intersection(reach.anchors)) >= wanted:
            return None
        return Refused.of("too_few_voter_relays", count=wanted, node=node)

    def admit(
        self, member: str, name: str, role: Role, key: Sha256, *, ephemeral: bool = False
    ) -> Effect:
        """Take a member in under its key, or give one that has none its key."""
        row = self.rows.get(member)
        if row is None:
            refused = self._no_room()
            if refused is not None:
                return Effect(refused)
            self._make_room()
            row = Member(id=member, name=name, role=role)
        if row.revoked is not None:
            return Effect(Refused.of("id_revoked", member=member))
        if row.key is not None:
            return Effect(Refused.of("id_in_use", member=member, role=row.role))
        if row.role != role:
            return Effect(
                Refused.of("token_role_mismatch", member=member, role=row.role, token_role=role)
            )
        if any(other.key == key for other in self.rows.values()):
            return Effect(Refused.of("key_in_use", member=member))
        self.rows[member] = replace(row, name=name, key=key, ephemeral=ephemeral)
        event = MemberAdmitted(member=member, role=role)
        return Effect(Done.of("member_admitted", member=member, role=role), (event,))

    def add(self, row: Member) -> Refused | None:
        """Take in a member without a key; who was revoked first makes room."""
        refused = self._no_room()
        if refused is None:
            self._make_room()
            self.rows[row.id] = row
        return refused

    def revoke(self, member: str, index: int) -> Effect:
        """Turn a member away; the caller has made sure that it may be."""
        self.rows[member] = replace(self.rows[member], revoked=index)
        self._no_anchor(member)
        return Effect(Done.of("member_revoked", member=member), (MemberRevoked(member=member),))

    def leave(self, node: str, index: int) -> None:
        """Mark a node as departed. The caller has checked that it may leave."""
        self.rows[node] = replace(self.rows[node], left=index)
        self._no_anchor(node)

    def change_role(self, member: str, role: Role) -> Effect:
        """Give a member another role; the caller has made sure that it may have it."""
        self.rows[member] = replace(self.rows[member], role=role)
        event = MemberRoleChanged(member=member, role=role)
        return Effect(Done.of("role_changed", member=member, role=role), (event,))

    def set_mode(self, node: str, mode: Mode, deadline_s: int | None) -> Effect:
        row = self._machine(node)
        if isinstance(row, Refused):
            return Effect(row)
        deadline_s = deadline_s if mode == "draining" else None
        if (row.mode, row.deadline_s) == (mode, deadline_s):
            return Effect(Done.of("node_mode_unchanged", node=node, mode=mode))
        self.rows[node] = replace(row, mode=mode, deadline_s=deadline_s)
        return Effect(
            Done.of("node_mode_changed", node=node, mode=mode),
            (NodeModeChanged(node=node, mode=mode),),
        )

    def request_restart(self, node: str) -> Effect:
        row = self._machine(node)
        if isinstance(row, Refused):
            return Effect(row)
        generation = row.restart_generation + 1
        self.rows[node] = replace(row, restart_generation=generation)
        return Effect(
            Done.of("restart_requested", node=node, generation=generation),
            (NodeRestartRequested(node=node, generation=generation),),
        )

    def reset_circuits(self, node: str, circuit: str | UnsetType) -> Effect:
        row = self._machine(node)
        if isinstance(row, Refused):
            return Effect(row)
        generation = row.circuits_generation + 1
        self.rows[node] = replace(row, circuits_generation=generation, circuit=circuit)
        if circuit is UNSET:
            done = Done.of("circuits_reset", node=node, generation=generation)
        else:
            done = Done.of("circuit_reset", node=node, circuit=circuit, generation=generation)
        return Effect(done, (NodeCircuitsReset(node=node, generation=generation),))

    def check(self, row: Member) -> None:
        """Assert what must hold of a member and those it names."""
        assert len(self.rows) <= MAX_MEMBERS
        assert (row.life is None) == (row.joined_at_ms is None), row
        assert row.mode == "draining" or row.deadline_s is None, row
        if row.is_node and row.life is not None:
            assert self._may_not_anchor(row.id, row.life.reach) is None, row

    def _machine(self, node: str) -> Member | Refused:
        row = self.rows.get(node)
        if row is None:
            return Refused.of("unknown_node", node=node)
        if row.left is not None:
            return departed_refusal(node)
        if not row.is_node:
            return _not_a_node(row)
        return row

    def _no_room(self) -> Refused | None:
        if len(self.rows) < MAX_MEMBERS or self._first_departed() is not None:
            return None
        return Refused.of("too_many_members", limit=MAX_MEMBERS)

    def _make_room(self) -> None:
        if len(self.rows) >= MAX_MEMBERS:
            gone = self._first_departed()
            assert gone is not None
            del self.rows[gone]

    def _first_departed(self) -> str | None:
        departed = [
            (index, row.id) for row in self.rows.values() if (index := row.revoked or row.left)
        ]
        return min(departed)[1] if departed else None

    def _no_anchor(self, node: str) -> None:
        """Take a node out of everybody's anchors."""
        for row in list(self.rows.values()):
            if row.life is not None and node in row.life.reach.anchors:
                kept = tuple(anchor for anchor in row.life.reach.anchors if anchor != node)
                reach = replace(row.life.reach, anchors=kept)
                self.rows[row.id] = replace(row, life=replace(row.life, reach=reach))


def departed_refusal(node: str) -> Refused:
    """Return the refusal of a command that needs a departed node."""
    return Refused.of("node_departed", node=node)


def _not_a_node(row: Member) -> Refused:
    if row.revoked is not None:
        return Refused.of("node_revoked", node=row.id)
    return Refused.of("member_not_a_node", member=row.id, role=row.role)
