"""Run the real controllers and state machine against scripted panel members."""

import random
from collections import Counter

from msgspec.structs import replace

from ringrift.cluster.pipeline.evaluation.candidates import CandidateLifecycle
from ringrift.cluster.pipeline.evaluation.evaluators import Evaluators
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import NEWEST, require
from ringrift.cluster.state.results import Refused
from ringrift.consensus import SigningKey, TaskResult, vote_on_promotion
from ringrift.settings.schema import PipelineSettings, PromotionSettings, Settings
from ringrift.wire.events import AnyEvent
from ringrift.wire.hashgraph import Event
from tests.support.cluster.state.cluster import CONFIG, Ledger, make_boot, match


class PanelCluster:
    """Nodes "n", "n1", "n2" and so on. A model wins a game with its probability in `strengths`.

    `liars` report the opposite of a model's strength, and the jobs of `broken` nodes crash.
    """

    def __init__(self, size: int = 4, state_format: int = NEWEST, **promotion) -> None:
        self.ledger, self.events = Ledger.bootstrap(state_format), list[AnyEvent]()
        self.state = self.ledger.state
        self.keys = {f"n{number or ''}": SigningKey(bytes([number])) for number in range(size)}
        self.settings = Settings(
            profile="test",
            pipeline=PipelineSettings(evaluation_share=1.0),
            promotion=PromotionSettings(**promotion),
        )
        self.controller, self.now = CandidateLifecycle(random.Random(0)), 0.0
        self.strengths: dict[str, float] = {}
        self.liars, self.unreachable, self.blocked = set[str](), set[str](), set[str]()
        self.broken = set[str]()
        for node in self.keys:
            self.boot(node, 1)

    def join(self, node: str, **fields) -> None:
        self.keys[node] = SigningKey(node.encode())
        self.boot(node, 1, **fields)

    def boot(self, node: str, boot: int, **fields) -> None:
        boot_record = replace(
            make_boot(boot, supports=NEWEST), panel_key=self.keys[node].public_key
        )
        self.do(c.JoinMember(node=node, name=node, boot_record=replace(boot_record, **fields)))

    def do(self, command: c.Command):
        require(command, self.state.parameters.current.format)
        applied = self.ledger.apply(command)
        assert not isinstance(applied.result, Refused), (command, applied.result)
        self.events += applied.events
        return applied.result

    def refuse(self, command: c.Command) -> str:
        return self.ledger.do(command).code

    def publish(self, strength: float) -> str:
        model = self.ledger.publish(100 + len(self.strengths))
        self.strengths[model] = strength
        return model

    def crown(self) -> str:
        model = self.publish(0.5)
        self.do(c.SetChampion(config=CONFIG, model=model, reason="first", by="n"))
        return model

    def plan(self) -> list[c.Command]:
        """Return the commands of the first controller that has any."""
        evaluators = Evaluators(self.state, self.settings, self.unreachable, self.blocked)
        candidates = self.controller.observe(evaluators, 1, self.now, 2000)
        return (
            candidates.record_verdicts()
            or candidates.schedule_matches()
            or candidates.lead_panels()
        )

    def lead(self) -> None:
        while commands := self.plan():
            for command in commands:
                self.do(command)

    def play_stage(self, model: str) -> None:
        panel = self.state.panels.rows[model]
        members, stage = panel.terms.members, panel.current
        results = [None] * len(stage.tasks)
        for number, item in sorted(self.state.work.find_panel_tasks(CONFIG, stage.id).items()):
            while self.state.work.rows[item.id].live and item.target not in self.unreachable:
                results[number] = self.run_job(item.target)
        for at, member in enumerate(members):
            if (
                self.state.panels.rows[model].current
                and stage.boots[at]
                and member.node not in self.unreachable
            ):
                self.do(
                    c.ConfirmStage(
                        candidate=model, stage=stage.id, node=member.node, results=tuple(results)
                    )
                )

    def run_job(self, node: str):
        """Claim and finish one item on a node. Return its outcome, or None if there is none."""
        item = self.claim_job(node)
        return None if item is None else self.finish_job(item)

    def claim_job(self, node: str):
        claimed = self.ledger.claim(node=node, boot=self.state.members.rows[node].boot)
        return self.state.work.rows[claimed.items[0]] if claimed.items else None

    def finish_job(self, item):
        """Finish a claimed item. Return its outcome, or None if its node is broken."""
        if item.claim.node in self.broken:
            self.do(c.FailWork(item=item.id, claim=item.claim.index, reason="crashed"))
            return None
        if item.panel_task is not None:
            outcome = self._play(item, item.panel_task.seed, item.panel_task.games)
        else:
            first = item.payload.first_opening or 0
            games = range(2 * first, 2 * (first + item.payload.openings))
            blocks = Counter(self._play(item, item.payload.candidate, games).count_block_wins(2))
            outcome = match(blocks[0], blocks[1], blocks[2])
        self.do(c.CompleteWork(item=item.id, claim=item.claim.index, outcome=outcome))
        return outcome

    def run(self, model: str, seconds: float = 3600.0):
        """Run every reachable node in steps of ten seconds, and return the verdict, if any."""
        end = self.now + seconds
        self.lead()
        while self.state.models.rows[model].verdict is None and self.now < end:
            panel = self.state.panels.find_open(model)
            if panel is None:
                for row in list(self.state.members.nodes()):
                    if row.is_schedulable and row.id not in self.unreachable | self.blocked:
                        self.run_job(row.id)
            elif panel.current is not None:
                self.play_stage(model)
            elif panel.proposal is not None:
                self.vote(model)
            self.now += 10
            self.lead()
        self.state.check()
        return self.state.models.rows[model].verdict

    def _play(self, item, seed: str, games) -> TaskResult:
        work = item.payload
        strength = self.strengths[work.candidate]
        rate = strength if work.opponent in self.strengths else 0.95
        wins = [random.Random(f"{seed} {work.opponent} {game}").random() < rate for game in games]
        if item.claim.node in self.liars:
            wins = [strength < 0.6] * len(games)
        return TaskResult(
            "".join("01"[won] for won in wins), len({game // 2 for game in games}), len(games)
        )

    def vote(self, model: str) -> None:
        panel = self.state.panels.rows[model]
        for at, member in enumerate(panel.terms.members):
            if at not in panel.excluded and member.node not in self.unreachable:
                vote = vote_on_promotion(panel.proposal, panel.stages, self.keys[member.node])
                self.do(c.CastVote(candidate=model, vote=vote))

    def run_until_proposal(self, model: str) -> None:
        self.lead()
        while (panel := self.state.panels.find_open(model)) is not None and panel.proposal is None:
            self.play_stage(model)
            self.lead()

    def evaluate(self, model: str):
        """Run a candidate's panel to its end, and return the verdict."""
        self.run_until_proposal(model)
        if model in self.state.panels.rows:
            self.vote(model)
            self.lead()
        self.state.check()
        return self.state.models.rows[model].verdict

    def build_fork_report(self, model: str, node: str, signer: str | None = None) -> c.ReportFork:
        panel = self.state.panels.rows[model]
        graph, creator = panel.compute_graph_id(panel.current), panel.terms.find_position(node)
        events = (
            Event(graph, creator, 0, at).sign(self.keys[signer or node].sign) for at in (1, 2)
        )
        return c.ReportFork(candidate=model, node=node, proof=tuple(it.encode() for it in events))

    def list_event_names(self) -> list[str]:
        return [event.__struct_config__.tag for event in self.events]
