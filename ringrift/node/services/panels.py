"""Take part in evaluation panels: agree on each stage's results, report forks, and vote.

Hashgraph requests travel as node queries, so relays carry them for members behind NAT.
"""

from collections import Counter
from dataclasses import dataclass, field
from functools import partial
from typing import Final

import structlog
import trio

from ringrift.cluster.state.commands import CastVote, Command, ConfirmStage, ReportFork
from ringrift.cluster.state.panels import OpenStage, Panel
from ringrift.cluster.state.results import Refused
from ringrift.cluster.state.work import Item, Outcome
from ringrift.node.context import NodeContext
from ringrift.node.hashgraph.driver import ConsensusSession
from ringrift.node.hashgraph.participant import EMPTY_RESPONSE
from ringrift.node.net.peers import Peers
from ringrift.node.runtime.loops import Loop, LoopReporter
from ringrift.node.service import Service
from ringrift.stats.panel.promotion import vote_on_promotion
from ringrift.wire.events import GossipAncestryInvalid
from ringrift.wire.hashgraph import GRAPH_ID_BYTES, InvalidEventError
from ringrift.wire.http.requests import RequestError
from ringrift.wire.panel_reports import decode_reports, encode_report
from ringrift.wire.panels import TaskResult

TOPIC: Final = "hashgraph"
POLL_INTERVAL_S: Final = 1.0

log: structlog.stdlib.BoundLogger = structlog.get_logger("panels")


@dataclass(slots=True)
class _LocalStage:
    """This node's part in an open stage.

    Attributes:
        results: The results of this node's tasks, by task number.
        reported: The members whose forks have been reported.
        offenders: The members that have sent invalid events.
    """

    panel: Panel
    stage: OpenStage
    session: ConsensusSession
    scope: trio.CancelScope | None = None
    results: dict[int, TaskResult] = field(default_factory=dict[int, TaskResult])
    reported: set[int] = field(default_factory=set[int])
    offenders: set[int] = field(default_factory=set[int])


class PanelService(Service):
    """The background loop that acts for this node in every panel that includes it.

    Sessions belong to the service, not to the loop, so that restarting the loop cannot fork.
    """

    def __init__(self, node: NodeContext, peers: Peers) -> None:
        self._node = node
        self._key = peers.credentials.derive_signing_key()
        self._wakeup = node.activity.watch()
        self._stages: dict[bytes, _LocalStage] = {}
        self._newest_stage = 0
        self._counts = Counter[str]()
        node.queries.register(TOPIC, self._handle_request)
        super().__init__([Loop("consensus", "panel voting", self.run)])

    def record_outcome(self, item: Item, outcome: Outcome) -> None:
        """Keep the result of a finished panel task until the stage's other tasks have ended."""
        if (task := item.panel_task) is not None and isinstance(outcome, TaskResult):
            self._track_stages()
            for local in self._stages.values():
                if local.stage.id == task.stage:
                    local.results[task.number] = outcome

    async def run(self, reporter: LoopReporter) -> None:
        """Follow the replicated state until cancelled."""
        for local in self._stages.values():
            local.scope = None
        async with trio.open_nursery() as nursery:
            while True:
                self._track_stages()
                for local in list(self._stages.values()):
                    if local.scope is None and self._submit_report(local):
                        local.scope = trio.CancelScope()
                        nursery.start_soon(self._agree, local, local.scope)
                    await self._report_forks(local)
                await self._cast_votes()
                events = sum(
                    len(it.session.participant.graph.vertices) for it in self._stages.values()
                )
                reporter.report({"stages": len(self._stages), "events": events, **self._counts})
                await self._wakeup.wait(POLL_INTERVAL_S)

    def _find_position(self, panel: Panel) -> int | None:
        """Return this node's position in a panel, or None if it has no say in it."""
        member = panel.terms.find_position(self._node.me)
        if member is None or member in panel.excluded:
            return None
        return member if panel.terms.members[member].key == self._key.public_key else None

    def _track_stages(self) -> None:
        """Join the stages that have started, and free the graphs of those that have ended."""
        current = {
            panel.compute_graph_id(panel.current): (panel, panel.current)
            for panel in self._node.state().panels.iter_open()
            if panel.current is not None
            and (member := self._find_position(panel)) is not None
            and panel.current.boots[member] == self._node.identity.boot
        }
        for graph_id in self._stages.keys() - current.keys():
            if (scope := self._stages.pop(graph_id).scope) is not None:
                scope.cancel()
        for graph_id, (panel, stage) in sorted(current.items(), key=lambda it: it[1][1].id):
            # A state that is being reloaded must not make this node join a stage twice.
            if stage.id > self._newest_stage:
                self._newest_stage = stage.id
                self._stages[graph_id] = self._join(graph_id, panel, stage)

    def _join(self, graph_id: bytes, panel: Panel, stage: OpenStage) -> _LocalStage:
        members = panel.terms.members

        async def send(peer: int, request: bytes) -> bytes:
            try:
                return await self._node.queries.request(members[peer].node, TOPIC, request)
            except RequestError as error:
                raise ConnectionError(str(error)) from error

        session = ConsensusSession(
            graph_id,
            [it.key if boot else None for it, boot in zip(members, stage.boots, strict=True)],
            self._key,
            send,
            unavailable=partial(self._find_unavailable, panel, stage),
            on_rejection=partial(self._record_rejection, graph_id),
            clock=self._node.awake_clock,
        )
        return _LocalStage(panel, stage, session)

    def _find_unavailable(self, panel: Panel, stage: OpenStage) -> set[int]:
        rows = self._node.state().members.rows
        unreachable = self._node.dead_nodes()
        return {
            at
            for at, member in enumerate(panel.terms.members)
            if member.node in unreachable
            or (row := rows.get(member.node)) is None
            or not row.is_node
            or row.boot != stage.boots[at]
        }

    async def _handle_request(self, request: bytes) -> bytes:
        local = self._stages.get(request[:GRAPH_ID_BYTES])
        return EMPTY_RESPONSE if local is None else local.session.handle_request(request)

    def _record_rejection(self, graph_id: bytes, peer: int, error: InvalidEventError) -> None:
        """Count a rejected event. Only the first from each peer in a stage is published."""
        self._counts[f"rejected: {error.code}"] += 1
        local = self._stages.get(graph_id)
        if local is not None and peer not in local.offenders:
            local.offenders.add(peer)
            terms = local.panel.terms
            node = terms.members[peer].node
            self._node.events.publish(
                GossipAncestryInvalid(
                    peer=node, model=terms.candidate, code=error.code, reason=str(error)
                )
            )

    def _submit_report(self, local: _LocalStage) -> bool:
        """Submit this node's results once none of its tasks can still finish. Return if it has."""
        state = self._node.state()
        terms = local.panel.terms
        stage = local.stage
        mine = [
            n for n, task in enumerate(stage.tasks) if task.member == local.session.participant.me
        ]
        items = state.work.find_panel_tasks(terms.config, stage.id)
        can_claim = state.members.rows[self._node.me].is_schedulable
        for number in set(mine) - local.results.keys():
            item_state = items[number].state if number in items else "pending"
            if item_state == "claimed" or (item_state == "pending" and can_claim):
                return False
        local.session.submit_result(encode_report([local.results.get(number) for number in mine]))
        return True

    async def _agree(self, local: _LocalStage, scope: trio.CancelScope) -> None:
        terms = local.panel.terms
        stage = local.stage
        agreement = None
        with scope:
            agreement = await local.session.wait_for_consensus()
        if agreement is None or scope.cancel_called:
            return
        self._counts["agreements"] += 1
        await self._report_forks(local)
        results = decode_reports(terms, stage.tasks, agreement.results)
        await self._submit(
            ConfirmStage(
                candidate=terms.candidate, stage=stage.id, node=self._node.me, results=results
            )
        )

    async def _report_forks(self, local: _LocalStage) -> None:
        terms = local.panel.terms
        for member, proof in list(local.session.participant.graph.forks.items()):
            if member not in local.reported:
                local.reported.add(member)
                node = terms.members[member].node
                await self._submit(ReportFork(candidate=terms.candidate, node=node, proof=proof))

    async def _cast_votes(self) -> None:
        for panel in self._node.state().panels.iter_open():
            member = self._find_position(panel)
            has_voted = any(vote.member == member for vote in panel.votes)
            if panel.proposal is not None and member is not None and not has_voted:
                vote = vote_on_promotion(panel.proposal, panel.stages, self._key)
                self._counts["votes"] += 1
                await self._submit(CastVote(candidate=panel.terms.candidate, vote=vote))

    async def _submit(self, command: Command) -> None:
        result = (await self._node.propose(command)).result
        # A supermajority often completes a step before this node's command is committed.
        if isinstance(result, Refused) and result.code != "panel_outdated":
            log.warning(f"{type(command).__name__} was rejected", reason=result.reason)
