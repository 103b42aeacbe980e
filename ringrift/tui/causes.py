"""From a problem to its cause: where that is seen, what is said meanwhile, what its cure touches.

Pure.
"""

from ringrift.tui import health, text
from ringrift.tui.cluster import names
from ringrift.tui.columns import Cell
from ringrift.tui.frame import ScreenName
from ringrift.tui.seen import Seen
from ringrift.wire.actions import ActionRequest, RetryWork, SetNodeMode
from ringrift.wire.views import ProblemView, StatusView


def place(status: StatusView, problem: ProblemView) -> tuple[ScreenName, str, str]:
    """Return the screen that shows what a problem is about, the list there, and its line's key.

    Of the log of events the key is what to filter it by: the overview has the newest work only.
    """
    subject, about = problem.subject, problem.about
    if isinstance(problem.remedy, SetNodeMode):  # work waits, and the cause is that a node drains
        subject, about = "node", problem.remedy.node
    match subject:
        case "work" if any(str(item.id) == about for item in status.work):
            return "overview", "work", about
        case "work":
            return "events", "log", f"#{about}"
        case "config":
            return "learning", "ages", about
        case "node":
            for loop in status.loops if about == status.node_id else ():
                # Earlier releases do not send `loops`.
                failing = loop.name in problem.loops if problem.loops else loop.healthy is False
                if problem.kind == "loop_fails" and failing:
                    return "overview", "loops", loop.name
            if any(node.id == about and node.alive for node in status.nodes):
                return "overview", "nodes", about
            return "members", "roster", about  # with its addresses, and what changed last
        case _:
            return "members", "cluster", "leader" if problem.kind == "no_leader" else "quorum"


def explained(seen: Seen, *, readonly: bool) -> tuple[Cell, ...]:
    """The problem whose cause is looked at, in full and as it is now; nothing without one."""
    if seen.followed is None:
        return ()
    key = health.key_of(seen.followed)
    told = () if seen.status is None else seen.status.problems or ()
    now = next((problem for problem in told if health.key_of(problem) == key), None)
    if now is None:
        return Cell(f"○ not reported any more: {seen.followed.what}"), Cell(" · esc: back", "dim")
    grave = now.severity == "problem"
    keys = " · a: do that" if now.remedy is not None and not readonly else ""
    return (
        Cell(f"{'▲' if grave else '△'} {now.what}", "bad" if grave else "warn"),
        Cell(f" for {text.age(now.since_s)}, because {now.because}. {health.meaning(now)}"),
        Cell(f"{keys} · esc: back", "dim"),
    )


def touched(status: StatusView, request: ActionRequest) -> str:
    """What else an action does, and to whom, as far as this node knows; "" where it says all."""
    match request:
        case RetryWork(item=number):
            known = (f"{it.kind} item of {it.config}" for it in status.work if it.id == number)
            what = next(known, "work item")
            return f"One {what} is queued, for any node that can do it; nothing that runs is ended."
        case SetNodeMode(node=node, mode="active"):
            name, waiting = names(status).get(node, node), status.work_counts.get("pending", 0)
            return (
                f"{name} alone takes work again, of which {waiting} "
                f"item{' waits' if waiting == 1 else 's wait'}; nothing that runs is ended."
            )
        case _:
            return ""
