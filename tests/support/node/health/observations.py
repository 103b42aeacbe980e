"""Cluster states and observations for health tests."""

from collections.abc import Mapping
from typing import Any

from ringrift.cluster.state import commands as c
from ringrift.node.health.observed import Observation
from ringrift.node.health.reports import ReceivedReport
from ringrift.node.membership.member_state import SoftStateRecord
from ringrift.node.membership.swim import MemberStatus
from ringrift.node.runtime.loops import describe_failure
from ringrift.wire.peer import SoftState
from ringrift.wire.reports import NodeReport, decode_report, encode_report
from ringrift.wire.views import LoopView, ProblemView
from tests.support.cluster.state.cluster import Ledger, make_boot


class EmptyHistory:
    def last_at_ms(self, event: str, config: str | None = None) -> int | None:
        return None


def report_failure(
    loop: str, problem: ProblemView | str, boot: int = 1, **fields: Any
) -> ReceivedReport:
    """Return the report of a node whose `loop` has a problem, or fails for the given reason."""
    reason = problem if isinstance(problem, str) else problem.because
    view = LoopView(loop, "running", False, reason, None, None, 1, 0, 0)
    problems = (describe_failure(view, None if isinstance(problem, str) else problem),)
    report = NodeReport(boot=boot, at_ms=0, failing_loops=(view,), problems=problems)
    return ReceivedReport(decode_report(encode_report(report), NodeReport), **fields)


def observed(
    down: tuple[str, ...] = (),
    soft: Mapping[str, SoftState] | None = None,
    *,
    leader: str | None = "n",
    now_ms: int = 0,
    loops: tuple[LoopView, ...] = (),
    alive: tuple[str, ...] = (),
    me: str = "n",
    reports: Mapping[str, ReceivedReport] | None = None,
) -> Observation:
    states = dict(soft or {})
    return Observation(
        me=me,
        now_ms=now_ms,
        uptime_s=5.0,
        leader_id=leader,
        term=1,
        commit_index=9,
        applied_index=9,
        applied_age_s=None,
        loops=loops,
        reports=reports or {},
        local=states.pop(me, SoftState()),
        progress={},
        history=EmptyHistory(),
        standings={node: MemberStatus("dead", 60.0) for node in down},
        linked=frozenset(alive),
        soft={node: SoftStateRecord(1, 1, 0.0, state) for node, state in states.items()},
    )


def cluster(*voters: str) -> Ledger:
    """Return a cluster in which "n" and `voters` vote and "x" does not."""
    ledger = Ledger.bootstrap()
    for node in (*voters, "x"):
        ledger.do(c.JoinMember(node=node, name=node, boot_record=make_boot()))
        role = "voter" if node in voters else "node"
        ledger.do(c.ChangeRole(member=node, role=role, by="n"))
    ledger.state.voters = tuple(sorted({"n", *voters}))
    return ledger
