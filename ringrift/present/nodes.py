"""Name nodes and describe their state."""

from collections import Counter
from typing import NamedTuple

from ringrift.base.format import plural
from ringrift.present import text
from ringrift.wire.impact import is_unreachable
from ringrift.wire.views import CircuitView, JoinRequestView, MemberView, NodeView, StatusView

_CALM_MEMORY_TIERS = (None, "NORMAL", "CAUTION")


class Condition(NamedTuple):
    """Something unusual about a node. `kind` is its name without any count or duration."""

    kind: str
    text: str


def build_display_names(status: StatusView) -> dict[str, str]:
    """Map member IDs to names. Members that share a name also get the end of their ID."""
    given = {node.id: node.name for node in status.nodes}
    given |= {member.id: member.name for member in status.members}
    uses = Counter(given.values())
    names = {
        member: name if uses[name] == 1 else f"{name}-{member.rpartition('-')[2]}"
        for member, name in given.items()
    }
    uses = Counter(names.values())
    return {member: name if uses[name] == 1 else member for member, name in names.items()}


def is_up(node: NodeView) -> bool:
    """Return whether a node is known to be running and responding."""
    return bool(node.alive) and not (node.silent or node.restarting)


def count_up(status: StatusView, *, voters: bool = False) -> int:
    """Count the nodes, or only the voters, that are up."""
    return sum(is_up(node) for node in status.nodes if not voters or node.id in status.voters)


def count_slots(status: StatusView) -> tuple[int | None, int]:
    """Return the busy slots, or None if unknown, and all slots of the nodes that accept work."""
    usable = (node for node in status.nodes if is_up(node) and node.mode != "drained")
    workers = [node for node in usable if node.slots and node.kinds != ()]
    busy = [node.slots_busy for node in workers if node.slots_busy is not None]
    total = sum(node.slots or 0 for node in workers)
    return sum(busy) if len(busy) == len(workers) else None, total


def has_never_started(node: NodeView) -> bool:
    """Return whether a machine has joined, but its node has never run."""
    return node.version is None and not node.alive


def find_lost_peer(status: StatusView, circuit: CircuitView) -> str | None:
    """Return the unreachable node that a breaker such as `link to n-1` protects against."""
    peer = circuit.name.rpartition(" ")[2]
    return next((node.id for node in status.nodes if node.id == peer and not is_up(node)), None)


def list_conditions(status: StatusView, node: NodeView) -> list[Condition]:
    """Return what is unusual about a node, most important first. A healthy, active one has none."""
    if has_never_started(node):
        return [Condition("never started", "never started")]
    if node.restarting:
        return [Condition("restarting", "restarting")]
    if is_unreachable(node):
        since = "" if node.unreachable_s is None else f" {text.age(node.unreachable_s)}"
        return [Condition("unreachable", f"unreachable{since}")]
    found = [Condition("unknown", "unknown")] if node.alive is None else []
    if node.quarantined:
        found.append(Condition("quarantined", "quarantined"))
    if node.mode != "active":
        jobs_left = f", {node.items} left" if node.mode == "draining" and node.items else ""
        found.append(Condition(node.mode, node.mode + jobs_left))
    if node.memory_pressure_tier not in _CALM_MEMORY_TIERS:
        found.append(Condition("memory", "low on memory"))
    if node.sick_loops:
        found.append(Condition("loops", plural(len(node.sick_loops), "failing loop")))
    if tripped := sum(find_lost_peer(status, it) is None for it in node.circuits or ()):
        found.append(Condition("circuits", plural(tripped, "open circuit breaker")))
    return found


def format_conditions(status: StatusView, node: NodeView) -> str:
    """Describe all of a node's conditions, or return an empty string if it has none."""
    return ", ".join(condition.text for condition in list_conditions(status, node))


def format_raft_role(status: StatusView, member: NodeView | MemberView) -> str:
    """Return `leader` or `voter`, or an empty string for a non-voter."""
    return "leader" if member.id == status.leader_id else "voter" if member.votes else ""


def describe_join_request(request: JoinRequestView) -> str:
    """Name a joining machine, and state which end must still confirm its code."""
    machine = f"{request.name} ({request.address})"
    if request.role is None:
        return f"{machine} asks to join"
    return f"{machine} is approved; confirm the code there"
