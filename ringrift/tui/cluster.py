"""The cluster as listings: members, leader, failures it tolerates, how fresh this copy is."""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

from ringrift.tui import text
from ringrift.tui.columns import Cell, Column, Listing, Row
from ringrift.tui.rows import NO_NAMES, dim_unknown, events, listing
from ringrift.wire.views import EventView, MemberView, NodeView, StatusView


@dataclass(frozen=True, slots=True)
class Quorum:
    """How many vote, how many of them live, and of how many that cannot be known here.

    A majority is one of all voters, never of the living. Who is unknown counts neither as alive nor
    as away, and the words say what is left open by that.
    """

    voters: int
    alive: int
    unknown: int = 0

    @property
    def majority(self) -> int:
        return self.voters // 2 + 1

    @property
    def tolerance(self) -> int:
        """How many more may fail; below 0 nothing can be decided."""
        return self.alive - self.majority

    @property
    def cell(self) -> Cell:
        """How the voters are, in a word."""
        if self.tolerance < 0:
            known = self.voters and not self.unknown
            return Cell("▲ no quorum", "bad") if known else Cell("? unknown", "warn")
        if self.alive == self.voters:
            return Cell("● healthy", "good")
        return Cell(f"△ degraded{' or better' if self.unknown else ''}", "warn")

    @property
    def tolerates(self) -> str:
        """The failure tolerance as a sentence without its subject."""
        more = " or more" if self.unknown else ""
        return (
            f"tolerates {self.tolerance or 'no'}{more} failure{'s' if self.tolerance > 1 else ''}"
        )

    @property
    def count(self) -> Cell:
        """The voters alive of all, and what that means when not all of them are."""
        words = f"{self.alive}/{self.voters} voter{'' if self.voters == 1 else 's'}"
        if 0 < self.voters == self.alive:
            return Cell(words)
        means = self.tolerates if self.tolerance >= 0 else self.cell.text[2:]
        return Cell(f"{words}, {means}", self.cell.tone)

    @property
    def meaning(self) -> str:
        """The count, what it takes to decide, and what may still happen."""
        if not self.voters:
            return "no voter is known here yet"
        unknown = f" ({self.unknown} unknown)" if self.unknown else ""
        means = f"{self.alive} of {self.voters} alive{unknown}, {self.majority} decide"
        if self.tolerance >= 0:
            return f"{means}; {self.tolerates}"
        if self.unknown:
            return means
        return f"{means}; nothing is decided until {-self.tolerance} more live"

    @property
    def is_even(self) -> bool:
        """Whether one voter fewer would tolerate as many failures."""
        return self.voters > 0 and self.voters % 2 == 0


def quorum_of(status: StatusView) -> Quorum:
    """Count the voters as the node that is asked believes of them."""
    alive = {member.id: member.alive for member in status.members}
    known = [alive.get(voter) for voter in status.voters]
    return Quorum(len(known), known.count(True), known.count(None))


CHANGES: Final = ("NODE_", "MEMBER_", "VOTERS_", "TRANSFER_", "TIMING_", "FORMAT_")
_NONE: Final = Cell(text.UNKNOWN, "dim")
_RESTARTING: Final = Cell("◌ restarting", "accent")
_SEEN: dict[bool | None, Cell] = {
    True: Cell("● alive", "good"),
    False: Cell("✗ away", "bad"),
    None: Cell("? unknown", "warn"),
}


def names(status: StatusView) -> dict[str, str]:
    """What each member is called, by id; those that share a name also by the end of their id."""
    given = {node.id: node.name for node in status.nodes}
    given |= {member.id: member.name for member in status.members}
    shared = Counter(given.values())
    called = {
        key: name if shared[name] == 1 else f"{name}-{key.rpartition('-')[2]}"
        for key, name in given.items()
    }
    alike = Counter(called.values())
    return {key: name if alike[name] == 1 else key for key, name in called.items()}


def warnings(status: StatusView, member: str) -> tuple[str, ...]:
    """What would be lost with a member, in sentences."""
    return next((each.warnings for each in status.members if each.id == member), ())


def leadership(status: StatusView) -> tuple[Cell, Cell]:
    """Whom this node follows in which term, and how many voters live: always worth a look."""
    term = f"term {status.term}"
    leader = status.leader_id
    if leader is None:
        return Cell(f"▲ no leader, {term}", "bad"), quorum_of(status).count
    follows = f"follows {names(status).get(leader, leader)}, {term}"
    mine = leader == status.node_id
    return Cell(f"★ leader, {term}" if mine else follows, "strong"), quorum_of(status).count


def summary(status: StatusView) -> Listing:
    """Leader, quorum, members and this copy, each with what it means."""
    columns = (Column("CLUSTER"), Column("STATE"), Column("", flex=True, least=40))
    quorum = quorum_of(status)
    state = quorum.cell
    if status.leader_id is None and quorum.tolerance >= 0:
        state = Cell("△ no leader", "warn")
    even = f"{quorum.voters} voters tolerate no more failures than {quorum.voters - 1}"
    facts = (
        ("leader", *_leader(status)),
        ("quorum", state, quorum.meaning),
        *((("", Cell("△ even", "warn"), even),) if quorum.is_even else ()),
        ("members", *_belonging(status)),
        ("this copy", *_copy(status)),
    )
    rows = tuple(Row(name, (Cell(name), state, Cell(means))) for name, state, means in facts)
    return Listing(columns, rows, "")


def _leader(status: StatusView) -> tuple[Cell, str]:
    if status.leader_id is None:
        return Cell("▲ none", "bad"), f"term {status.term}; this node hears of nobody who leads"
    name = names(status).get(status.leader_id, status.leader_id)
    here = ", this node" if status.leader_id == status.node_id else ""
    return Cell(f"★ {name}", "good"), f"term {status.term}{here}"


def _belonging(status: StatusView) -> tuple[Cell, str]:
    machines = [m for m in status.members if m.machine and not (m.revoked or m.left)]
    people = sum(not member.machine and not member.revoked for member in status.members)
    seen = Counter(m.alive for m in machines if m.id != status.node_id)
    parts = ["this node"] if any(m.id == status.node_id for m in machines) else []
    words = {True: "alive", False: "away", None: "unknown"}
    parts += [f"{seen[alive]} {word}" for alive, word in words.items() if seen[alive]]
    if people:
        parts.append(f"and {people} {'person' if people == 1 else 'people'}")
    count = len(machines)
    return Cell(f"{count} node{'' if count == 1 else 's'}"), ", ".join(parts)


def _copy(status: StatusView) -> tuple[Cell, str]:
    behind = status.commit_index - status.applied_index
    age = text.age(status.applied_age_s)
    means = f"applied up to #{status.applied_index} of #{status.commit_index}, the last {age} ago"
    if status.leader_id is None:
        return Cell("? may be old", "warn"), f"{means}; newer is not heard of without a leader"
    if behind > 0:
        return Cell(f"◌ {text.count(behind)} behind", "warn"), means
    return Cell("● current", "good"), means


def members(status: StatusView) -> Listing:
    """Whoever belongs, or did: machines, people, the revoked."""
    called = names(status)
    nodes = {node.id: node for node in status.nodes}

    def seen(member: MemberView) -> Cell:
        if member.id == status.node_id:
            return Cell("● here", "accent")
        if member.id in nodes and nodes[member.id].restarting:
            return _RESTARTING
        return _SEEN[member.alive] if member.id in nodes else _NONE

    def mode(member: MemberView) -> Cell:
        if member.left and not member.revoked:
            return Cell("· left", "dim")
        if member.revoked or member.id not in nodes:
            return Cell("✗ revoked", "dim") if member.revoked else _NONE
        node = nodes[member.id]
        return _mode(node) if node.alive else Cell(node.mode, "dim")

    return listing(
        sorted(status.members, key=lambda m: (m.revoked or m.left, not m.machine, m.name, m.id)),
        lambda m: m.id,
        {
            Column("MEMBER"): lambda m: Cell(called[m.id], "dim" if m.revoked else "strong"),
            Column("ROLE", drop=2): lambda m: m.role,
            Column("VOTE"): lambda m: vote(m.id, status),
            Column("SEEN"): seen,
            Column("MODE"): mode,
            Column("WORK", right=True, drop=1): lambda m: text.count(
                nodes[m.id].items if m.id in nodes else None
            ),
            Column("VERSION", drop=3): lambda m: m.version or text.UNKNOWN,
            Column("ID", drop=5): lambda m: Cell(m.id, "dim"),
            Column("ADDRESSES", flex=True, least=16, drop=4): lambda m: Cell(
                " ".join(m.addresses) or text.UNKNOWN, "dim"
            ),
        },
        "no members: this node has not read the state yet",
    )


def vote(member: str, status: StatusView) -> Cell:
    """Whether a member leads, votes, or may and does not yet."""
    if member == status.leader_id:
        return Cell("★ leads", "good")
    if member in status.voters:
        return Cell("● votes")
    eligible = any(m.id == member and m.role == "voter" and not m.revoked for m in status.members)
    return Cell("◌ may vote", "accent") if eligible else _NONE


def nodes(status: StatusView, loads: Mapping[str, str] = NO_NAMES) -> Listing:
    """The machines at work; the one that is asked is marked. `loads` are drawn, by id."""
    called, with_cards = names(status), any(n.cards or n.gpus_busy_percent for n in status.nodes)
    return listing(
        sorted(status.nodes, key=lambda v: (v.name, v.id)),
        lambda v: v.id,
        {
            Column("NODE"): lambda v: Cell(
                f"{called[v.id]}{' (here)' if v.id == status.node_id else ''}", "strong"
            ),
            Column("VOTE", drop=3): lambda v: vote(v.id, status),
            Column("MODE"): node_mode,
            Column("WORK", right=True): lambda v: text.count(v.items),
            Column("BUSY", right=True, drop=8): lambda v: (
                text.UNKNOWN if v.slots is None else f"{text.count(v.slots_busy)}/{v.slots}"
            ),
            **({Column("LOAD 2 H", drop=2): lambda v: loads.get(v.id, "")} if loads else {}),
            Column("CPU", right=True): lambda v: text.percent(v.cpu_percent),
            **({Column("GPU", right=True, drop=1): _cards} if with_cards else {}),
            Column("MEMORY", right=True, drop=1): _memory,
            Column("DISK FREE", right=True, drop=4): lambda v: text.size(v.disk_free_bytes),
            Column("LAG", right=True, drop=6): lambda v: (
                text.UNKNOWN if v.loop_lag_ms is None else f"{v.loop_lag_ms:.0f} ms"
            ),
            Column("RESTARTS", right=True, drop=7): lambda v: Cell(
                text.count(v.restart_generation), "dim"
            ),
            Column("UP", right=True, drop=5): lambda v: text.age(v.age_s if v.alive else None),
        },
        "no nodes",
    )


def _cards(view: NodeView) -> str:
    """How many graphics cards a machine has, and how busy they are in the mean; parts of one (MIG)
    do not tell."""
    busy = view.gpus_busy_percent
    count = len(view.cards) or len(busy)
    mean = f"{sum(busy) / len(busy):.0f} %" if busy else text.UNKNOWN
    return f"{count} × {mean}" if count else text.UNKNOWN


def _memory(view: NodeView) -> Cell:
    share, tier = text.percent(view.memory_percent), view.memory_pressure_tier
    pressed = tier is not None and tier.lower() not in ("normal", "ok")
    return Cell(f"{share} {tier}", "warn") if pressed else dim_unknown(share)


def node_mode(view: NodeView) -> Cell:
    """What is wanted of a node and how far it has come, if that can be known."""
    if view.restarting:
        return _RESTARTING
    if view.alive is False:
        return Cell(f"✗ away, {view.mode}", "bad")
    return Cell(f"? {view.mode}", "warn") if view.alive is None else _mode(view)


def _mode(view: NodeView) -> Cell:
    if view.mode == "draining":
        left = text.count(view.items if view.slots_busy is None else view.slots_busy)
        return Cell(f"▽ draining, {left} left", "warn")
    return Cell("▼ drained", "warn") if view.mode == "drained" else Cell("▶ active", "good")


def changes(views: Sequence[EventView], *, faults_only: bool) -> Listing:
    """The events that are about the cluster itself, of those that this dashboard has."""
    about_it = events([v for v in views if v.name.startswith(CHANGES)], faults_only=faults_only)
    return replace(about_it, empty=f"none among the {len(views)} newest events")
