"""The members' part in evaluation panels, following `panel_service`.

Reports, votes and fork proofs are real. The hashgraph is reduced to its timing rules: members agree
once a supermajority has reported, and the others are unavailable or have missed the deadline.
"""

from dataclasses import dataclass, field

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.panels import OpenStage, Panel
from ringrift.sim.pipeline.cluster import Cluster
from ringrift.sim.pipeline.faulty import ForkingWorker
from ringrift.sim.pipeline.worker import Worker
from ringrift.stats.panel.promotion import vote_on_promotion
from ringrift.wire.hashgraph import Event
from ringrift.wire.panel_reports import decode_reports, encode_report
from ringrift.wire.panels import Results, compute_straggler_timeout_s


@dataclass(slots=True)
class _Agreement:
    """The progress of one stage's hashgraph. Members are identified by their position."""

    started_at: float
    reports: dict[int, bytes] = field(default_factory=dict[int, bytes])
    deadline: float | None = None
    results: Results | None = None
    confirmed: set[int] = field(default_factory=set[int])


class PanelMembers:
    """Acts for the members of every open panel."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._agreements: dict[int, _Agreement] = {}

    def step(self) -> None:
        agreements: dict[int, _Agreement] = {}
        for panel in self._cluster.state.panels.iter_open():
            if (stage := panel.current) is not None:
                agreement = self._agreements.get(stage.id) or _Agreement(self._cluster.now)
                agreements[stage.id] = agreement
                self._advance(panel, stage, agreement)
            elif panel.proposal is not None:
                self._vote(panel)
        self._agreements = agreements

    def _find_running_members(self, panel: Panel) -> dict[int, Worker]:
        return {
            at: node
            for at, member in enumerate(panel.terms.members)
            if at not in panel.excluded
            and isinstance(node := self._cluster.nodes.get(member.node), Worker)
            and node.is_running
        }

    def _advance(self, panel: Panel, stage: OpenStage, agreement: _Agreement) -> None:
        present = {
            at: node
            for at, node in self._find_running_members(panel).items()
            if node.proposer.boot == stage.boots[at]
        }
        for at, node in present.items():
            if at not in agreement.reports and (
                report := self._build_report(panel, stage, at, node)
            ):
                agreement.reports[at] = report
        reporters = {at: node for at, node in present.items() if at in agreement.reports}
        if self._report_fork(panel, stage, reporters) or len(reporters) < panel.quorum:
            return
        now = self._cluster.now
        if agreement.deadline is None:
            agreement.deadline = now + compute_straggler_timeout_s(now - agreement.started_at)
        if agreement.results is None:
            if len(reporters) < len(present) and now < agreement.deadline:
                return
            agreement.results = decode_reports(panel.terms, stage.tasks, agreement.reports)
        for at in sorted(reporters.keys() - agreement.confirmed):
            agreement.confirmed.add(at)
            reporters[at].propose(
                c.ConfirmStage(
                    candidate=panel.terms.candidate,
                    stage=stage.id,
                    node=reporters[at].name,
                    results=agreement.results,
                )
            )

    def _build_report(self, panel: Panel, stage: OpenStage, at: int, node: Worker) -> bytes | None:
        """Return a member's report, or None while one of its tasks can still finish."""
        results = node.task_results.get(stage.id, {})
        numbers = [number for number, task in enumerate(stage.tasks) if task.member == at]
        items = self._cluster.state.work.find_panel_tasks(panel.terms.config, stage.id)
        for number in set(numbers) - results.keys():
            item_state = items[number].state if number in items else "pending"
            if item_state == "claimed" or (item_state == "pending" and node.row.is_schedulable):
                return None
        node.task_results.pop(stage.id, None)
        return encode_report([results.get(number) for number in numbers])

    def _report_fork(self, panel: Panel, stage: OpenStage, reporters: dict[int, Worker]) -> bool:
        """Report a forking member once an honest member gossips with it. Return if one did."""
        witness = next((node for node in reporters.values() if node.is_honest), None)
        for at, node in reporters.items():
            if isinstance(node, ForkingWorker) and witness is not None:
                graph = panel.compute_graph_id(stage)
                first, second = (
                    Event(graph, at, 0, at_ms).sign(node.panel_key.sign).encode()
                    for at_ms in (1, 2)
                )
                candidate = panel.terms.candidate
                witness.propose(
                    c.ReportFork(candidate=candidate, node=node.name, proof=(first, second))
                )
                return True
        return False

    def _vote(self, panel: Panel) -> None:
        assert panel.proposal is not None
        voted = {vote.member for vote in panel.votes}
        for at, node in self._find_running_members(panel).items():
            if at not in voted:
                vote = vote_on_promotion(panel.proposal, panel.stages, node.panel_key)
                node.propose(c.CastVote(candidate=panel.terms.candidate, vote=vote))
