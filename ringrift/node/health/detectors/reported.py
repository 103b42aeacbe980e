"""Report failing background loops, except those that fail only because another node is down."""

from collections.abc import Iterator, Mapping
from collections.abc import Set as AbstractSet

from msgspec.structs import replace

from ringrift.node.health.codes import RESTART_LOOP
from ringrift.node.health.names import join_names
from ringrift.node.health.observed import Observation
from ringrift.node.state.state import ClusterState
from ringrift.wire.views import FixStep, ProblemView

TRANSFER_LOOPS = frozenset({"copies", "fetch", "push"})
CONSENSUS_LOOPS = frozenset({"replica", "credentials", "door", "standing"})
"""Loops whose failure can be the reason that a node has no leader."""
REMOTE_CAUSES = {
    "host": "a GPU is missing or unhealthy, or too many files are open",
    "gpu-check": "a GPU or a GPU feature failed",
    "profile": "its profile was edited or is invalid",
    "installation": "its installed code changed",
    "settings-check": "its settings conflict",
    RESTART_LOOP: "its restart is blocked by a fault",
}
"""The cause to report for each unhealthy monitoring loop. Gossip carries only the loop's name."""


def find_ignored_loops(state: ClusterState, observed: Observation) -> frozenset[str]:
    """Return the loops whose failure does not currently indicate a fault on their node."""
    # The gossip loop flags unreachable peers, which are already reported as separate problems.
    ignored = {"gossip"}
    if any(observed.is_down(row.id) for row in state.members.nodes()):
        ignored |= TRANSFER_LOOPS
    crashed = {
        view.name for view in observed.loops if view.state in ("backing-off", "crash-looping")
    }
    return frozenset(ignored - crashed)


def diagnose_local_loops(observed: Observation, name: str) -> Iterator[ProblemView]:
    """Report failing local loops that supply a cause and a fix. `name` is this node's name."""
    for loop in observed.loops:
        if loop.healthy is False and (advice := loop.advice) is not None:
            yield ProblemView(
                kind=advice.kind,
                severity=advice.severity,
                what=f"{name}: {advice.what}",
                because=loop.reason,
                so=advice.so,
                fix=tuple(
                    step if step.voter else replace(step, node=step.node or observed.me)
                    for step in advice.fix
                ),
                subject="node",
                about=observed.me,
                since_s=loop.since_s,
            )


def diagnose_without_leader(observed: Observation, name: str) -> Iterator[ProblemView]:
    """Report the local failures that remain meaningful without a leader."""
    yield from diagnose_local_loops(observed, name)
    failing = [
        loop.name
        for loop in observed.loops
        if loop.healthy is False and loop.advice is None and loop.name in CONSENSUS_LOOPS
    ]
    if failing:
        yield _build_loop_problem(observed, observed.me, name, failing)


def diagnose_loops(
    state: ClusterState,
    observed: Observation,
    names: Mapping[str, str],
    explained: AbstractSet[tuple[str, str]],
) -> Iterator[ProblemView]:
    """Report failing loops on all nodes, except the (node, loop) pairs in `explained`."""
    yield from diagnose_local_loops(observed, names.get(observed.me, observed.me))
    explained = {*explained, *((observed.me, view.name) for view in observed.loops if view.advice)}
    ignored = find_ignored_loops(state, observed)
    for row in state.members.nodes():
        failing = [
            loop
            for loop in observed.get_soft_state(row.id).sick_loops or ()
            if loop not in ignored and (row.id, loop) not in explained
        ]
        if failing and observed.is_alive(row.id) is not False:
            yield _build_loop_problem(observed, row.id, names[row.id], failing)


def find_stranded_files(
    state: ClusterState, observed: Observation, names: Mapping[str, str]
) -> Iterator[ProblemView]:
    """Report files that are unavailable because the ephemeral nodes that store them are down.

    An ephemeral node that is down is not otherwise reported as a problem.
    """
    down = [row.id for row in state.members.nodes() if observed.is_alive(row.id) is False]
    for loop in observed.loops if down else ():
        if loop.name == "copies" and loop.healthy is False and loop.advice is None:
            holders = join_names(names[node] for node in down)
            yield ProblemView(
                kind="files_unavailable",
                severity="warning",
                what="some files are unavailable",
                because=loop.reason,
                so="training continues without them",
                fix=(FixStep(text=f"Start {holders} again, if the disk still exists"),),
            )


def _build_loop_problem(
    observed: Observation, node: str, name: str, failing: list[str]
) -> ProblemView:
    reasons = [f"{loop.name}: {loop.reason}" for loop in observed.loops if loop.name in failing]
    if node == observed.me and reasons:
        because = "; ".join(reasons)
        fix = FixStep(text="Fix the cause, then retry", command=("circuits", "reset", name))
    else:
        causes = [REMOTE_CAUSES[loop] for loop in failing if loop in REMOTE_CAUSES]
        if others := [loop for loop in failing if loop not in REMOTE_CAUSES]:
            causes.append(f"{join_names(others)} failed")
        because = "; ".join(causes)
        fix = FixStep(text="Show the cause and its fix", command=("health",), node=node)
    return ProblemView(
        kind="loop_fails",
        severity="warning",
        what=f"a background loop is failing on {name}",
        because=because,
        so="it is retried automatically",
        fix=(fix,),
        subject="node",
        about=node,
        loops=tuple(failing),
    )
