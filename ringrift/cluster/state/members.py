"""Cluster members, their roles and their capabilities.

Nodes announce every boot; operators and viewers are only admitted. Admission with a token binds a
member to its key. If no member has a key, as on a standalone node, the cluster is open and accepts
any node.

A revoked or departed member keeps its row until the table is full. Then the oldest such row is
evicted, and its key is rejected like any unknown key.
"""

from collections.abc import Container, Iterable, Iterator
from typing import Annotated, Literal

import msgspec
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from ringrift.cluster.state.formats import NEWEST
from ringrift.cluster.state.results import Done, Effect, Refused
from ringrift.cluster.state.table import Table
from ringrift.cluster.state.work import Kind
from ringrift.wire.events import (
    MemberAdmitted,
    MemberRevoked,
    MemberRoleChanged,
    NodeCircuitsReset,
    NodeModeChanged,
    NodeRestartRequested,
    NodeStarted,
)
from ringrift.wire.hashgraph import ForkProof
from ringrift.wire.job import RunId, Sha256
from ringrift.wire.join import Place, Role
from ringrift.wire.panels import PublicKey

MAX_MEMBERS = 1_000
MAX_RELAYS = 3
"""Maximum number of relays for a node that accepts no inbound connections."""

Mode = Literal["active", "draining"]

NODE_ROLES: tuple[Role, ...] = ("node", "voter")

_Id = Annotated[str, msgspec.Meta(min_length=1, max_length=64)]


class Reach(msgspec.Struct, frozen=True, forbid_unknown_fields=True, gc=False):
    """How to reach a node: directly at `addresses`, or through its relays (`anchors`).

    A node that accepts inbound connections has no relays.
    """

    inbound: bool = True
    addresses: Annotated[tuple[Place, ...], msgspec.Meta(max_length=8)] = ()
    anchors: Annotated[tuple[_Id, ...], msgspec.Meta(max_length=MAX_RELAYS)] = ()


NO_REACH = Reach(inbound=False)


_Measurement = Annotated[int, msgspec.Meta(ge=1, le=2**53)]


class Abilities(msgspec.Struct, frozen=True, forbid_unknown_fields=True, gc=False):
    """A node's supported work kinds, concurrent slots and hardware.

    Attributes:
        gpu: The GPU's name.
        core_gflops, gpu_gflops: Measured speeds of one core and of the slowest GPU (format 13).
        gpu_memory_bytes: The memory of the smallest GPU (format 13).
    """

    kinds: Annotated[tuple[Kind, ...], msgspec.Meta(max_length=8)]
    slots: Annotated[int, msgspec.Meta(ge=1, le=1_024)]
    cores: Annotated[int, msgspec.Meta(ge=1, le=65_536)]
    memory_bytes: Annotated[int, msgspec.Meta(ge=0, le=2**53)]
    gpu: Annotated[str, msgspec.Meta(min_length=1, max_length=64)] | None = None
    core_gflops: _Measurement | UnsetType = UNSET
    gpu_gflops: _Measurement | UnsetType = UNSET
    gpu_memory_bytes: _Measurement | UnsetType = UNSET


class Boot(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, gc=False):
    """The record that a node announces at startup.

    Attributes:
        boot: Counter that increases with every start.
        nonce: Random value that distinguishes processes with the same ID and boot number.
        supports: Newest state format that the node supports.
        signs: Whether it can sign certificates (format 3).
        ephemeral: Whether its disk can disappear at any time (format 3).
        after: How the previous boot ended, if the sentinel observed it (format 8).
        instance: The provider's instance ID (format 10).
        data, port_offset: Its command-line options, for suggesting commands while it is down
            (format 10).
        root: SHA-256 of the root certificate, which a restore checks the root key against (format
            10).
        panel_key: The public key with which it signs evaluation results (format 14).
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
    panel_key: PublicKey | UnsetType = UNSET


class FailedCheck(msgspec.Struct, frozen=True, kw_only=True, gc=False, array_like=True):
    """A wrong answer in the known-answer check, during boot number `boot`."""

    boot: int
    at_ms: int
    error: str


class Conduct(msgspec.Struct, frozen=True, kw_only=True, gc=False, array_like=True):
    """A node's latest offence in an evaluation panel, and its failed known-answer check.

    Attributes:
        model: The candidate that the panel was evaluating, or None without an offence (format 16).
        audit: The finding, if it failed an audit.
        fork: The proof, if it equivocated.
        check: The failed check, if that is the reason for the quarantine (format 16).
    """

    at_ms: int
    model: Sha256 | None
    audit: str | None = None
    fork: ForkProof | None = None
    is_quarantined: bool = False
    check: FailedCheck | UnsetType = UNSET


class Member(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    """A node, operator or viewer.

    Attributes:
        key: SHA-256 of the member's public key (SPKI).
        revoked: Log index at which it was revoked.
        boot_record: Its latest boot, which began at `joined_at_ms`, or None if it never started.
        mode, deadline_s: The desired mode and the drain deadline.
        restart_generation: The node exits when this exceeds the value it started with.
        circuits_generation: When this changes, the node resets `circuit`, or all its circuit
            breakers if that is unset.
        ephemeral: Whether its join token was ephemeral.
        left: Log index at which it left the cluster. Cleared when it returns.
        conduct: Its latest offence in an evaluation panel (format 14).
    """

    id: str
    name: str
    role: Role
    key: Sha256 | None = None
    revoked: int | None = None
    boot_record: Boot | None = msgspec.field(default=None, name="life")
    joined_at_ms: int | None = None
    mode: Mode = "active"
    deadline_s: int | None = None
    restart_generation: int = 0
    circuits_generation: int = 0
    circuit: str | UnsetType = UNSET
    ephemeral: bool = False
    left: int | None = None
    # This is the last field that fits: msgspec encodes structs with over 15 fields differently.
    conduct: Conduct | UnsetType = UNSET

    @property
    def is_quarantined(self) -> bool:
        return self.conduct is not UNSET and self.conduct.is_quarantined

    @property
    def failed_check(self) -> FailedCheck | None:
        """The known-answer check for which it is quarantined, if any."""
        return None if self.conduct is UNSET else self.conduct.check or None

    @property
    def panel_key(self) -> str | None:
        return None if self.boot_record is None else self.boot_record.panel_key or None

    @property
    def has_gpu(self) -> bool:
        return self.boot_record is not None and self.boot_record.abilities.gpu is not None

    @property
    def slots(self) -> int:
        return 0 if self.boot_record is None else self.boot_record.abilities.slots

    @property
    def boot(self) -> int:
        """The latest boot number, or 0 if the node never started."""
        return 0 if self.boot_record is None else self.boot_record.boot

    @property
    def reach(self) -> Reach:
        """The addresses and relays of the latest boot, or `NO_REACH` if it never started."""
        return NO_REACH if self.boot_record is None else self.boot_record.reach

    @property
    def is_node(self) -> bool:
        """Whether this member is a node that belongs to the cluster."""
        return self.may_connect and self.left is None

    @property
    def may_connect(self) -> bool:
        """Whether this member is a node with a valid key, even if it has left the cluster."""
        return self.role in NODE_ROLES and self.revoked is None

    @property
    def expires(self) -> bool:
        """Whether this member is an ephemeral non-voter, removed once stopped or unreachable."""
        declared = self.boot_record is not None and self.boot_record.ephemeral is True
        return self.is_node and self.role == "node" and (self.ephemeral or declared)

    @property
    def is_schedulable(self) -> bool:
        """Whether this member is a started, active node that can claim work."""
        is_active = self.mode == "active" and not self.is_quarantined
        return self.is_node and self.boot_record is not None and is_active


class Members:
    """The table of cluster members, keyed by member ID."""

    def __init__(self) -> None:
        self.rows: Table[str, Member] = Table("members")

    @property
    def is_open(self) -> bool:
        """Whether any node can join, because no member has a key."""
        return all(row.key is None for row in self.rows.values())

    def nodes(self) -> Iterator[Member]:
        """Iterate over the cluster's current nodes in unspecified order."""
        return (row for row in self.rows.values() if row.is_node)

    def find_outdated_nodes(self, target: int, voters: Iterable[str]) -> list[str]:
        """Return the nodes whose latest boot does not support state format `target`.

        Non-voters that never started are ignored, because they hold no state.
        """
        supported = self._list_supported_formats(voters)
        return sorted(node for node in supported if supported[node] < target)

    def common_format(self, voters: Iterable[str]) -> int:
        """Return the newest state format for which no node is outdated."""
        return min(self._list_supported_formats(voters).values(), default=NEWEST)

    def _list_supported_formats(self, voters: Iterable[str]) -> dict[str, int]:
        started = {row.id: row.boot_record.supports for row in self.nodes() if row.boot_record}
        return dict.fromkeys(voters, 0) | started

    def signers(self) -> list[str] | None:
        """Return the nodes that can sign certificates, or None if any node has yet to report."""
        signs = {
            row.id: row.boot_record.signs for row in self.nodes() if row.boot_record is not None
        }
        return None if UNSET in signs.values() else [node for node in signs if signs[node]]

    def count_active_slots(self, dead: Container[str]) -> int:
        """Return the total slots advertised by schedulable nodes that are not dead."""
        rows = (row for row in self.nodes() if row.is_schedulable and row.id not in dead)
        boots = (row.boot_record for row in rows)
        return sum(boot.abilities.slots for boot in boots if boot and boot.abilities.kinds)

    def count_active(self, role: Role) -> int:
        """Count the members that have `role`, excluding revoked members."""
        return sum(row.role == role and row.revoked is None for row in self.rows.values())

    def join(
        self, node: str, name: str, key: Sha256 | None, boot_record: Boot, at_ms: int
    ) -> Effect:
        """Record a node's new boot, or update its current boot."""
        row = self.rows.get(node)
        refused = (
            self._validate_join(node, row, key, boot_record)
            or self._validate_relays(node, boot_record.reach)
            or self._validate_voter_relays(node, boot_record.reach)
        )
        if refused is not None:
            return Effect(refused)
        if row is None:
            role: Role = "node" if self.rows else "voter"
            self._evict_if_full()
            row = Member(id=node, name=name, role=role, key=key)
        if (
            row.boot_record is not None
            and row.boot_record.boot == boot_record.boot
            and row.left is None
        ):
            self.rows[node] = replace(row, name=name, boot_record=boot_record)
            effect = Effect(Done.of("node_updated", node=node))
        else:
            self.rows[node] = replace(
                row, name=name, boot_record=boot_record, joined_at_ms=at_ms, left=None
            )
            event = NodeStarted(node=node, boot=boot_record.boot, after=boot_record.after or "")
            effect = Effect(Done.of("node_started", node=node), (event,))
        if not boot_record.reach.inbound:
            self._remove_relay(node)
        return effect

    def _validate_join(
        self, node: str, row: Member | None, key: Sha256 | None, boot_record: Boot
    ) -> Refused | None:
        if row is None:
            if self.rows and not (self.is_open and key is None):
                return Refused.of("node_not_admitted", node=node)
            return self._validate_capacity()
        if not row.may_connect:
            return _build_non_node_refusal(row)
        if row.key != key:
            return Refused.of("key_mismatch", node=node)
        if boot_record.boot < row.boot:
            return Refused.of("boot_outdated", node=node, current=row.boot, boot=boot_record.boot)
        if (
            row.boot_record is not None
            and boot_record.boot == row.boot
            and boot_record.nonce != row.boot_record.nonce
        ):
            return Refused.of("node_already_running", node=node)
        if boot_record.panel_key is not UNSET and boot_record.panel_key != row.panel_key:
            # Copying another node's key would otherwise keep that node out of every panel.
            others = (other.panel_key for other in self.rows.values() if other.may_connect)
            if boot_record.panel_key in others:
                return Refused.of("key_in_use", member=node)
        return None

    def _validate_relays(self, node: str, reach: Reach) -> Refused | None:
        """Return a refusal if the node's relays are invalid."""
        if reach.inbound and reach.anchors:
            return Refused.of("relays_unneeded", node=node)
        if len(set(reach.anchors)) < len(reach.anchors) or node in reach.anchors:
            return Refused.of("relays_invalid", node=node)
        for relay in reach.anchors:
            row = self.rows.get(relay)
            if row is None or not (row.is_node and row.reach.inbound):
                return Refused.of("relay_unreachable", relay=relay)
        return None

    def _validate_voter_relays(self, node: str, reach: Reach) -> Refused | None:
        """Require two voters among the relays where possible, so that one can fail."""
        voters = {r.id for r in self.nodes() if r.role == "voter" and r.reach.inbound} - {node}
        required = min(2, len(voters), len(reach.anchors))
        if len(voters.intersection(reach.anchors)) >= required:
            return None
        return Refused.of("too_few_voter_relays", count=required, node=node)

    def admit(
        self, member: str, name: str, role: Role, key: Sha256, *, ephemeral: bool = False
    ) -> Effect:
        """Admit a new member with its key, or assign the key to a member that has none."""
        row = self.rows.get(member)
        if row is None:
            refused = self._validate_capacity()
            if refused is not None:
                return Effect(refused)
            self._evict_if_full()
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
        """Add a member without a key, evicting the oldest former member if the table is full."""
        refused = self._validate_capacity()
        if refused is None:
            self._evict_if_full()
            self.rows[row.id] = row
        return refused

    def revoke(self, member: str, index: int) -> Effect:
        """Revoke a member. The caller has checked that this is allowed."""
        self.rows[member] = replace(self.rows[member], revoked=index)
        self._remove_relay(member)
        return Effect(Done.of("member_revoked", member=member), (MemberRevoked(member=member),))

    def leave(self, node: str, index: int) -> None:
        """Mark a node as departed. The caller has checked that it may leave."""
        self.rows[node] = replace(self.rows[node], left=index)
        self._remove_relay(node)

    def change_role(self, member: str, role: Role) -> Effect:
        """Change a member's role. The caller has checked that this is allowed."""
        self.rows[member] = replace(self.rows[member], role=role)
        event = MemberRoleChanged(member=member, role=role)
        return Effect(Done.of("role_changed", member=member, role=role), (event,))

    def set_mode(self, node: str, mode: Mode, deadline_s: int | None) -> Effect:
        row = self._find_node(node)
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
        row = self._find_node(node)
        if isinstance(row, Refused):
            return Effect(row)
        generation = row.restart_generation + 1
        self.rows[node] = replace(row, restart_generation=generation)
        return Effect(
            Done.of("restart_requested", node=node, generation=generation),
            (NodeRestartRequested(node=node, generation=generation),),
        )

    def reset_circuits(self, node: str, circuit: str | UnsetType) -> Effect:
        row = self._find_node(node)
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
        """Assert the invariants of a member and its relays."""
        assert len(self.rows) <= MAX_MEMBERS
        assert (row.boot_record is None) == (row.joined_at_ms is None), row
        assert row.mode == "draining" or row.deadline_s is None, row
        if row.is_node and row.boot_record is not None:
            assert self._validate_relays(row.id, row.boot_record.reach) is None, row

    def _find_node(self, node: str) -> Member | Refused:
        row = self.rows.get(node)
        if row is None:
            return Refused.of("unknown_node", node=node)
        if row.left is not None:
            return build_departed_refusal(node)
        if not row.is_node:
            return _build_non_node_refusal(row)
        return row

    def _validate_capacity(self) -> Refused | None:
        if len(self.rows) < MAX_MEMBERS or self._find_oldest_former_member() is not None:
            return None
        return Refused.of("too_many_members", limit=MAX_MEMBERS)

    def _evict_if_full(self) -> None:
        if len(self.rows) >= MAX_MEMBERS:
            oldest = self._find_oldest_former_member()
            assert oldest is not None
            del self.rows[oldest]

    def _find_oldest_former_member(self) -> str | None:
        departed = [
            (index, row.id) for row in self.rows.values() if (index := row.revoked or row.left)
        ]
        return min(departed)[1] if departed else None

    def _remove_relay(self, node: str) -> None:
        """Remove a node from every member's relay list."""
        for row in list(self.rows.values()):
            if row.boot_record is not None and node in row.boot_record.reach.anchors:
                kept = tuple(relay for relay in row.boot_record.reach.anchors if relay != node)
                reach = replace(row.boot_record.reach, anchors=kept)
                self.rows[row.id] = replace(row, boot_record=replace(row.boot_record, reach=reach))


def build_departed_refusal(node: str) -> Refused:
    """Return the refusal for a command whose target node has left the cluster."""
    return Refused.of("node_departed", node=node)


def _build_non_node_refusal(row: Member) -> Refused:
    if row.revoked is not None:
        return Refused.of("node_revoked", node=row.id)
    return Refused.of("member_not_a_node", member=row.id, role=row.role)
