"""Show the problems that each node reports about itself, with the same text on every node."""

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from ringrift.cluster.state.state import ClusterState
from ringrift.node.health.detectors.failed_jobs import has_reported_failures
from ringrift.node.health.observed import Observation
from ringrift.node.health.repairs import suggest_repair
from ringrift.node.health.scan import Scan
from ringrift.wire.problems import kinds
from ringrift.wire.reports import sanitize_problem
from ringrift.wire.views import FixStep, LoopView, ProblemView

TRANSFER_LOOPS = frozenset({"copies", "fetch", "push"})
CONSENSUS_LOOPS = frozenset({"replica", "credentials", "door", "standing"})
"""Loops whose failure can be the reason that a node has no leader."""
OWN_COMMANDS = {("health",)} | {
    step.command for kind in kinds.KINDS.values() if kind.local for step in kind.fix
}
"""The commands that a non-voter may suggest. They affect only that node."""


def detect(scan: Scan) -> Iterator[ProblemView]:
    """Yield every live node's own problems, except those that other problems explain."""
    for node in dict.fromkeys([scan.observed.me, *(row.id for row in scan.live_nodes)]):
        for problem in _list_problems(scan, node):
            if problem.kind == kinds.LOOP_FAILS.code:
                received = scan.observed.reports.get(node)
                failing = () if received is None else received.report.failing_loops
                ignored = find_ignored_loops(scan.state, scan.observed, failing)
                if all(
                    loop in ignored or _is_explained(scan, node, loop) for loop in problem.loops
                ):
                    continue
            # The other kinds are derived from the whole cluster, and one node cannot assert them.
            if kinds.get_kind(problem.kind).local:
                yield _attribute(scan, problem, node)


def detect_without_leader(scan: Scan) -> Iterator[ProblemView]:
    """Yield this node's problems that remain meaningful without a leader."""
    for problem in scan.observed.list_own_problems():
        if problem.kind != kinds.LOOP_FAILS.code or CONSENSUS_LOOPS.issuperset(problem.loops):
            yield _attribute(scan, problem, scan.observed.me)


def find_ignored_loops(
    state: ClusterState, observed: Observation, loops: Iterable[LoopView]
) -> frozenset[str]:
    """Return the loops whose failure does not indicate a fault on the node that runs `loops`."""
    has_outage = any(observed.is_down(row.id) for row in state.members.nodes())
    # The gossip loop flags unreachable peers, which are already reported as separate problems.
    ignored = frozenset({"gossip", *(TRANSFER_LOOPS if has_outage else ())})
    return ignored - {loop.name for loop in loops if loop.state in ("backing-off", "crash-looping")}


def _is_explained(scan: Scan, node: str, loop: str) -> bool:
    if loop == "credentials":
        return node != scan.observed.me and scan.state.members.signers() == []
    return loop == "worker" and has_reported_failures(scan, node)


def _list_problems(scan: Scan, node: str) -> Iterator[ProblemView]:
    """Yield a node's problems from its report or, as far as that fails, from gossip."""
    received = scan.observed.reports.get(node)
    row = scan.state.members.rows.get(node)
    if received and node != scan.observed.me and row and received.report.boot < row.boot:
        received = None
    if received and not received.is_stale and received.report.problems is not None:
        yield from received.list_problems()
        return
    known = {problem.loops: problem for problem in received.list_problems()} if received else {}
    for loop in scan.observed.get_soft_state(node).sick_loops or ():
        yield known.get((loop,)) or _describe_unreported(scan.observed, node, loop)


def _describe_unreported(observed: Observation, node: str, loop: str) -> ProblemView:
    """Describe a failing loop of which gossip carries only the name."""
    because = "unknown: the node has not sent its report yet"
    label = next((view.label for view in observed.loops if view.name == loop), loop)
    fix = [FixStep("Show the cause and its fix", ("health",))]
    problem = sanitize_problem(kinds.LOOP_FAILS.build(because, name=label, fix=fix))
    return replace(problem, loops=(loop,))


def _attribute(scan: Scan, problem: ProblemView, node: str) -> ProblemView:
    """Make a reported problem name its node, whatever the report claims."""
    name = scan.names.get(node, node)
    is_generic = problem.kind == kinds.LOOP_FAILS.code
    if is_generic and not problem.fix:
        repair = suggest_repair(problem.because, name, ("logs", name))
        fix = (repair, FixStep("Then retry", ("circuits", "reset", name)))
    else:
        fix = tuple(_address_step(scan, step, node, name) for step in problem.fix)
    return replace(
        problem,
        what=f"{name}: {problem.what}",
        subject="node",
        about=node,
        key=":".join([node, *problem.loops]) if is_generic else "",
        fix=fix,
    )


def _address_step(scan: Scan, step: FixStep, node: str, name: str) -> FixStep:
    """Direct a step at the node that suggests it, and drop a command that it may not suggest."""
    if step.command == ("restart",):  # This needs no login on the node's machine.
        return FixStep(step.text, ("restart", name))
    # A voter can already commit any command, so its suggestions give it no further power.
    row = scan.state.members.rows.get(node)
    if node == scan.observed.me or (row is not None and row.role == "voter"):
        return replace(step, node=None if step.voter else node)
    return FixStep(step.text, step.command if step.command in OWN_COMMANDS else (), node)
