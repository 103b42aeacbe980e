"""Describe stalled work. The stalls of one kind of work and one configuration share an identity."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from msgspec.structs import replace

from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import Item, Kind
from ringrift.node.health.names import format_work_kind
from ringrift.node.health.queue.waiting import Obstacle, Verdict
from ringrift.node.health.scan import Scan
from ringrift.wire.actions import SetNodeMode
from ringrift.wire.problems import kinds
from ringrift.wire.problems.model import ProblemKind
from ringrift.wire.views import FixStep, ProblemView


def build_stall(
    kind: ProblemKind, work: Item | tuple[Kind, str], because: str, **fields: Any
) -> ProblemView:
    """Build a problem about an item, or about a kind of work and a configuration.

    `fields` are the keyword arguments of `ProblemKind.build`.
    """
    work_kind, config = (work.kind, work.config) if isinstance(work, Item) else work
    problem = kind.build(because, config, key=f"{work_kind}:{config}", **fields)
    problem = replace(problem, what=_format_title(work_kind, config), subject="config")
    return (
        replace(problem, subject="work", about=str(work.id)) if isinstance(work, Item) else problem
    )


def _format_title(kind: Kind, configs: str) -> str:
    return kinds.STALLED.format(name=configs, work=format_work_kind(kind))


def merge_stalls(state: ClusterState, problems: Iterable[ProblemView]) -> Iterator[ProblemView]:
    """Merge `nobody_can` problems that have the same work kind and cause."""
    groups: defaultdict[tuple[Kind, str], dict[str, ProblemView]] = defaultdict(dict)
    for problem in problems:
        is_blocked = problem.kind == kinds.NOBODY_CAN.code
        item = state.work.rows.get(int(problem.about)) if is_blocked else None
        if item is None:
            yield problem
        else:
            groups[item.kind, problem.because][item.config] = problem
    for (kind, _), group in groups.items():
        yield replace(
            min(group.values(), key=lambda problem: problem.severity != "problem"),
            what=_format_title(kind, _abbreviate(list(group))),
            since_s=max(problem.since_s or 0.0 for problem in group.values()),
        )


def _abbreviate(names: Sequence[str]) -> str:
    """List up to two names. Abbreviate more as "a and 2 others"."""
    return f"{names[0]} and {len(names) - 1} others" if len(names) > 2 else " and ".join(names)


def describe_unschedulable(scan: Scan, config: str, kind: Kind) -> ProblemView | None:
    """Report pending work that no node can claim, with the obstacles that the queue shows."""
    work = scan.state.work
    waiting = [item for item in work.select("pending", kind, config) if not item.waits_for]
    if not waiting or work.count("claimed", kind, config):
        return None
    distinct = {(item.needs, item.target, item.excluded): item for item in waiting}
    if not all(map(scan.queue.is_unschedulable, distinct.values())):
        return None
    item = waiting[0]
    groups = defaultdict[Obstacle, list[tuple[str, Verdict]]](list)
    for node, verdict in scan.queue.assess_nodes(item):
        groups[verdict.obstacle].append((node, verdict))
    causes = ", ".join(_describe_group(scan, group) for group in groups.values())
    drained = [node for node, _ in groups.get(Obstacle.DRAINED, ())]
    if drained:
        fix = [FixStep("", ("undrain", scan.names[drained[0]]))]
    else:
        fix = _suggest_capacity(scan.state, item, max(groups, default=Obstacle.NO_NODE))
    return build_stall(
        kinds.NOBODY_CAN,
        item,
        f"no node can run it: {causes}",
        so=f"{len(waiting)} item{' is' if len(waiting) == 1 else 's are'} pending",
        fix=fix,
        severity="warning" if groups.keys() == {Obstacle.DRAINED} else None,
        remedy=SetNodeMode(node=drained[0], mode="active") if drained else None,
    )


def _describe_group(scan: Scan, group: Sequence[tuple[str, Verdict]]) -> str:
    """Describe the first of the nodes that have the same obstacle, and count the rest."""
    node, verdict = group[0]
    others = f" (and {len(group) - 1} more)" if len(group) > 1 else ""
    predicate = f"is blocked ({verdict.detail})" if verdict.is_reported else verdict.detail
    return f"{scan.names[node]}{others} {predicate}"


def _suggest_capacity(state: ClusterState, item: Item, closest: Obstacle) -> list[FixStep]:
    """Suggest how to get `item` running, given the obstacle of the node that comes closest."""
    if item.target is not None or closest == Obstacle.FAILED_ON_NODE:
        return [FixStep("Cancel the item", ("work", "cancel", str(item.id)))]
    if closest >= Obstacle.NODE_FAULT:
        return [FixStep("Fix the cause on those nodes; work then resumes automatically")]
    if closest == Obstacle.NO_MEMORY:
        text = f"Add a worker with more memory{' or a larger GPU' if item.needs.gpu else ''}"
    elif closest in (Obstacle.NO_GPU, Obstacle.TOO_SLOW):
        text = "Add a worker with a GPU"
    else:
        text = f"Start a node whose worker.kinds setting includes {item.kind}"
    if state.members.is_open:  # A standalone node cannot create tokens.
        return [FixStep(text)]
    command = ("token", "create", "--role", "node")
    return [FixStep(text), FixStep("To add a machine", command, voter=True)]
