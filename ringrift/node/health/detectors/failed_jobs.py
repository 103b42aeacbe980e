"""Report the nodes whose jobs keep failing, from the failure streaks in the replicated state."""

from collections.abc import Iterator, Mapping
from collections.abc import Set as AbstractSet

from ringrift.node.health.names import join_names
from ringrift.node.health.observed import Observation
from ringrift.node.state.failures import FailureStreak
from ringrift.node.state.members import Member
from ringrift.node.state.state import ClusterState
from ringrift.wire.views import FixStep, ProblemView
from ringrift.wire.work_kinds import WORK_KINDS, Kind


def find_failing_nodes(
    state: ClusterState,
    observed: Observation,
    names: Mapping[str, str],
    with_failed_work: AbstractSet[str],
) -> Iterator[ProblemView]:
    """Yield a problem for each reachable node with a kind of work that keeps failing.

    Args:
        state: The cluster state.
        observed: This node's observations.
        names: Display names by node ID.
        with_failed_work: The nodes that ran an item whose failure is already reported. If no other
            node does better, the work is more likely at fault than they are.
    """
    if not state.failures.rows:
        return
    nodes = [
        row
        for row in state.members.nodes()
        if row.is_schedulable and observed.is_alive(row.id) is not False
    ]
    succeeding = {
        kind
        for row in nodes
        for kind in (row.life.abilities.kinds if row.life else ())
        if state.failures.find(row.id, kind) is None
    }
    for row in nodes:
        streaks = state.failures.list_failing(row.id)
        if streaks and (row.id not in with_failed_work or succeeding & streaks.keys()):
            yield _describe(observed, row, names[row.id], streaks)


def _describe(
    observed: Observation, row: Member, name: str, streaks: Mapping[Kind, FailureStreak]
) -> ProblemView:
    latest = max(streaks.values(), key=lambda streak: streak.index)
    counts = join_names(
        f"{streaks[kind].count} {'self-play' if kind == 'selfplay' else kind}"
        for kind in WORK_KINDS
        if kind in streaks
    )
    effect = "its work is requeued"
    if "evaluation" in streaks:
        effect += ", and promotions are evaluated without it"
    return ProblemView(
        kind="jobs_failing",
        severity="problem",
        what=f"jobs keep failing on {name}",
        because=f"its last {counts} jobs failed: {latest.error}",
        so=effect,
        fix=(
            FixStep(text="Find the cause", command=("doctor",), node=row.id),
            FixStep(text="Fix it, then retry", command=("circuits", "reset", name)),
            FixStep(text="Or stop giving it work", command=("drain", name)),
        ),
        subject="node",
        about=row.id,
        since_s=observed.age_s(min(streak.since_ms for streak in streaks.values())),
    )
