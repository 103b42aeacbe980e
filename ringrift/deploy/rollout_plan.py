"""Decide the next step of a rolling restart from the observed state of the cluster."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Final

from ringrift.wire.rolling import check_restart, choose_successor, order_restarts
from ringrift.wire.views import StatusView

NO_LEADER: Final = "The cluster has no leader."


@dataclass(frozen=True, slots=True)
class Observation:
    """The cluster as a rollout sees it. A target is whatever restarts a node, such as a host.

    Attributes:
        status: The view of a node that has a leader, or None if there is no such view.
        node_ids: The node of each target that can be restarted. It is None before a join.
        silent: The targets whose node does not respond, but which a restart may bring back.
        stopped: The silent targets that are known not to run. The others may only be stalled.
        problem: Why `status` is None.
        failed: The stopped targets that crashed, and whose supervisor may still restart them.
    """

    status: StatusView | None
    node_ids: Mapping[str, str | None]
    silent: Collection[str] = ()
    stopped: Collection[str] = ()
    problem: str = NO_LEADER
    failed: Collection[str] = ()


@dataclass(frozen=True, slots=True)
class Pace:
    """How many non-voters may restart concurrently.

    Attributes:
        canaries: The targets of a kind on which the change is unproven. They go first, and alone.
    """

    max_workers: int = 1
    canaries: Collection[str] = ()


ONE_AT_A_TIME: Final = Pace()


@dataclass(frozen=True, slots=True)
class Restart:
    """Restart these targets concurrently."""

    targets: tuple[str, ...]
    warning: str | None = None


@dataclass(frozen=True, slots=True)
class Transfer:
    """Transfer leadership from `target` to the node with the ID `successor`."""

    target: str
    successor: str


@dataclass(frozen=True, slots=True)
class Wait:
    """No target can be restarted safely now."""

    reason: str


def order_targets(observation: Observation, pending: Collection[str]) -> list[str]:
    """Return targets in restart order: workers, unresponsive nodes, followers, the leader.

    A responding worker is the most informative canary. Unresponsive nodes precede the voters
    because their recovery may restore fault tolerance. The observation must have a status.
    """
    status = observation.status
    assert status is not None
    positions = {node.id: position for position, node in enumerate(order_restarts(status))}

    def rank(target: str) -> tuple[int, int, str]:
        node_id = observation.node_ids[target] or ""
        group = 1 if target in observation.silent else 2 if node_id in status.voters else 0
        return group, positions.get(node_id, -1), target

    return sorted(pending, key=rank)


def plan_step(
    observation: Observation, pending: Collection[str], pace: Pace = ONE_AT_A_TIME
) -> Restart | Transfer | Wait:
    """Return the next step towards restarting the pending targets.

    Args:
        observation: A fresh observation that includes all pending targets.
        pending: The targets that remain. Must not be empty.
        pace: Which non-voters may restart concurrently.
    """
    status = observation.status
    if status is None:
        # A node becomes ready only with a quorum, which may need all of these nodes.
        stopped = tuple(sorted(target for target in pending if target in observation.stopped))
        return Restart(stopped) if stopped else Wait(observation.problem)
    order = order_targets(observation, pending)
    target = order[0]
    node_id = observation.node_ids[target] or ""
    if node_id not in status.voters:
        workers = [each for each in order if observation.node_ids[each] not in status.voters]
        canaries = [each for each in workers if each in pace.canaries]
        # A node that is down shows nothing about the others, so they do not wait for it.
        responding = [each for each in workers if each not in observation.silent] or workers
        first = [each for each in canaries if each in responding][:1]
        proven = [each for each in workers if each not in canaries]
        return Restart(tuple(first or proven[: pace.max_workers] or canaries[:1]))
    blocker = check_restart(status, node_id)
    if blocker is not None and blocker.code != "no_fault_tolerance":
        return Wait(blocker.message)
    if blocker is not None:  # Leadership cannot be kept without this voter.
        return Restart((target,), blocker.message)
    if node_id != status.leader_id:
        return Restart((target,))
    successor = choose_successor(status)
    return Wait("No follower can lead.") if successor is None else Transfer(target, successor.id)
