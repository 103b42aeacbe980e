"""Define what a changed node and its cluster must show before a rollout continues. No I/O.

Each requirement is relative to the time before the change, so that an old fault blocks nothing.
"""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from ringrift.deploy.host import HostState
from ringrift.engine.board_sizes import is_large_board
from ringrift.wire.problems.kinds import MISMATCH_ACCEPTED
from ringrift.wire.views import LoopView, NodeView, StatusView, WorkView
from ringrift.wire.work_kinds import WORK_KINDS

MIN_REPEATED_FAILURES: Final = 2
"""A background loop may fail once for a transient reason."""
SETTLED_UPTIME_S: Final = 60.0
"""A node that has claimed nothing by this age is blocked, for example by a full disk."""
MAX_PROGRESS_AGE_S: Final = 60.0
MAX_RUNS_PER_S: Final = 20.0
MAX_RATE_FACTOR: Final = 100.0
"""A loop spins if it exceeds both that rate and this multiple of its earlier rate."""
WORKER_LOOP: Final = "worker"
FOLLOWER_REASON: Final = "not the leader"
"""What a controller reports while it is idle on a follower."""


@dataclass(frozen=True, slots=True)
class Shortfall:
    """Something that a node or cluster has not shown.

    Attributes:
        is_final: Whether waiting cannot help.
        is_fault: Whether something is failing, and not merely unfinished.
        is_slow: Whether the work advances, but may need longer than a rollout can wait.
    """

    reason: str
    is_final: bool = False
    is_fault: bool = False
    is_slow: bool = False


def check_node(
    before: StatusView | None, state: HostState, pid: int, changed: Collection[str]
) -> Shortfall | None:
    """Require the same process, with healthy background loops and no failing jobs.

    Args:
        before: The node's status before the change, if it responded.
        state: The host now.
        pid: The node's process ID when it became ready.
        changed: The IDs of the nodes that have the change. A loop that is also unhealthy on another
            node fails for another reason.
    """
    status = state.status
    if not state.has_process:
        return Shortfall("the node exited", is_final=True)
    if status is not None and status.pid != pid:
        return Shortfall("the node crashed, and its supervisor restarted it", is_final=True)
    if status is None or not state.is_ready:
        return Shortfall(f"the node is not ready ({state.readiness})")
    if _find_own_node(status, quarantined=True) and not _find_own_node(before, quarantined=True):
        return Shortfall("the cluster quarantined the node", is_final=True)
    known = {} if before is None else _list_failing_jobs(before)
    for kind, reason in _list_failing_jobs(status).items():
        if kind not in known:
            return Shortfall(f"its {kind} jobs fail: {reason}", is_final=True)
    return next(_check_loops(before, status, changed), None)


def _check_loops(
    before: StatusView | None, status: StatusView, changed: Collection[str]
) -> Iterator[Shortfall]:
    earlier = () if before is None else before.loops
    excused = {loop.name for loop in earlier if loop.healthy is False or _keeps_failing(loop)}
    others = (node for node in status.nodes if node.id not in (*changed, status.node_id))
    excused |= {name for node in others if node.alive for name in node.sick_loops or ()}
    # Otherwise the setting that accepts a mismatch would be rolled back for its own warning.
    for problem in status.problems or ():
        if (problem.kind, problem.about) == (MISMATCH_ACCEPTED.code, status.node_id):
            excused.update(problem.loops)
    loops = [loop for loop in status.loops if loop.name not in excused]
    for loop in filter(_keeps_failing, loops):
        yield Shortfall(f"its {loop.label} loop keeps failing: {loop.reason}", is_final=True)
    for loop in loops:
        if loop.healthy is False:
            yield Shortfall(f"its {loop.label} loop is unhealthy: {loop.reason}", is_fault=True)
    for loop in loops:
        if loop.state == "starting":
            yield Shortfall(f"its {loop.label} loop has not started")


def _keeps_failing(loop: LoopView) -> bool:
    return loop.failures >= MIN_REPEATED_FAILURES


def _list_failing_jobs(status: StatusView) -> dict[str, str]:
    # Job breakers are named "kind" or "kind:configuration".
    circuits = status.circuits or ()
    reasons = {each.name.partition(":")[0]: each.reason for each in circuits if each.failures}
    return {kind: reason for kind, reason in reasons.items() if kind in WORK_KINDS}


def _find_own_node(status: StatusView | None, *, quarantined: bool) -> NodeView | None:
    if status is None:
        return None
    own = (node for node in status.nodes if node.id == status.node_id)
    return next((node for node in own if node.quarantined == quarantined), None)


def check_loop_rates(before: StatusView | None, status: StatusView) -> Shortfall | None:
    """Require that no loop spins, which reveals a wrong interval or timeout.

    A leader is exempt, because its controllers run on every change of the state.
    """
    if before is None or status.leader_id == status.node_id:
        return None
    earlier = {loop.name: _measure_rate(loop, before) for loop in before.loops if loop.runs}
    for loop in status.loops:
        rate = _measure_rate(loop, status)
        if loop.name in earlier and rate > max(
            MAX_RUNS_PER_S, MAX_RATE_FACTOR * earlier[loop.name]
        ):
            rates = f"{rate:.0f} times per second, against {earlier[loop.name]:.2g} before"
            return Shortfall(f"its {loop.label} loop runs {rates}", is_fault=True)
    return None


def _measure_rate(loop: LoopView, status: StatusView) -> float:
    return loop.runs / max(1.0, status.uptime_s)


def check_work(before: StatusView | None, status: StatusView) -> Shortfall | None:
    """Require that the cluster has accepted a result from the node, if the node has work to do."""
    node = _find_own_node(status, quarantined=False)
    worker = next((loop for loop in status.loops if loop.name == WORKER_LOOP), None)
    if node is None or worker is None or node.mode != "active" or not _is_running(status):
        return None
    if worker.figures.get("shards") or worker.figures.get("completed"):
        return None
    earlier = _find_own_node(before, quarantined=False)
    was_blocked = before and earlier and not earlier.items and before.uptime_s > SETTLED_UPTIME_S
    # Self-play is always available, whereas other work comes and goes.
    if not node.items and (was_blocked or "selfplay" not in (node.kinds or ())):
        return None
    if not node.items:
        return Shortfall(f"it has not claimed any work ({worker.reason})")
    jobs = [item for item in status.work if item.node == node.id and item.state == "claimed"]
    reason = "the cluster has not accepted a result of its jobs"
    return Shortfall(reason, is_slow=any(map(_is_long_and_advancing, jobs)))


def _is_long_and_advancing(item: WorkView) -> bool:
    is_long = item.kind != "selfplay" or is_large_board(item.config)
    return is_long and item.progress is not None and item.progress.age_s < MAX_PROGRESS_AGE_S


def _is_running(status: StatusView) -> bool:
    return any(config.mode == "active" for config in status.configs)


def check_controllers(status: StatusView) -> Shortfall | None:
    """Require that every controller of a leader has run."""
    idle = next((loop for loop in status.loops if loop.reason == FOLLOWER_REASON), None)
    return None if idle is None else Shortfall(f"its {idle.label} loop does not run on the leader")


def find_failed_attempts(earlier: StatusView, status: StatusView) -> dict[str, str]:
    """Return the error of each live node whose attempt failed between two observations."""
    alive = {node.id for node in status.nodes if node.alive}
    running = {item.id: item for item in earlier.work if item.state == "claimed"}
    errors: dict[str, str] = {}
    for item in status.work:
        attempt = running.get(item.id)
        if attempt is None or attempt.node is None or item.state in ("completed", "cancelled"):
            continue
        failures = item.attempts - (item.state == "claimed")
        if failures >= attempt.attempts and attempt.node in alive:
            errors[attempt.node] = item.error or "no error was recorded"
    return errors


def check_attempts(
    before: StatusView, start: StatusView, errors: Mapping[str, str]
) -> Shortfall | None:
    """Require that most nodes that were healthy `before` and working at `start` lose no job.

    A job that is interrupted saves its games, so new games alone do not show that work finishes.
    """
    unhealthy = {problem.about for problem in before.problems or () if problem.subject == "node"}
    working = {item.node for item in start.work if item.state == "claimed"} - unhealthy
    failed = sorted(node for node in errors if node in working)
    if 2 * len(failed) <= len(working):
        return None
    return Shortfall(f"most workers lose jobs while it leads: {errors[failed[0]]}", is_final=True)


def check_games(before: StatusView, start: StatusView, status: StatusView) -> Shortfall | None:
    """Require new games since `start`, if a node that played `before` the change still can."""
    playing = {node.id for node in before.nodes if node.items and "selfplay" in (node.kinds or ())}
    can_play = any(
        node.id in playing
        and node.alive
        and node.mode == "active"
        and not node.quarantined
        and "selfplay" in (node.kinds or ())
        for node in status.nodes
    )
    earlier = {config.name: config.games for config in start.configs}
    has_games = any(config.games > earlier.get(config.name, 0) for config in status.configs)
    if has_games or not can_play or not _is_running(status):
        return None
    active = [config.name for config in status.configs if config.mode == "active"]
    is_training = any(item.state == "claimed" and item.kind != "selfplay" for item in status.work)
    is_slow = is_training or any(map(is_large_board, active))
    return Shortfall("no new games have arrived", is_slow=is_slow)


def check_problems(before: StatusView, status: StatusView) -> Shortfall | None:
    """Require that the cluster and its work have no new kind of problem.

    Problems of single nodes are left to `check_node`, and a watcher waits for the rollout's locks.
    """
    known = {problem.kind for problem in before.problems or ()}
    for problem in status.problems or ():
        if (
            problem.severity == "problem"
            and problem.subject in ("cluster", "work")
            and problem.kind not in known
            and not problem.kind.startswith("watch_")
        ):
            return Shortfall(f"{problem.what}: {problem.because}", is_fault=True)
    return None
