"""Workers that fail, lie, or propose what they should not. A plan has at most one of them."""

from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.models import Model
from ringrift.cluster.state.sessions import MAX_SESSIONS
from ringrift.cluster.state.work import (
    MIN_MATCH_OPENINGS,
    EvaluationWork,
    Item,
    Outcome,
    TrainingWork,
)
from ringrift.sim.pipeline.jobs import DEFECT_ELO
from ringrift.sim.pipeline.limits import list_limit_variants
from ringrift.sim.pipeline.log import ForbiddenError
from ringrift.sim.pipeline.plan import CONFIG, Scenario
from ringrift.sim.pipeline.worker import Job, Worker
from ringrift.stats.promotion import HEURISTIC

CRASH_AFTER_S: Final = 5.0
SLOW_FACTOR: Final = 10
MISCONDUCT_INTERVAL_S: Final = 120.0
ABSENCE_S: Final = 300.0
SESSION_FLOOD_AT_S: Final = 3000.0


class CrashingWorker(Worker):
    """Its evaluation jobs crash."""

    is_healthy = False

    def measure_job_s(self, item: Item) -> float:
        return CRASH_AFTER_S if item.kind == "evaluation" else super().measure_job_s(item)

    def finish(self, job: Job) -> None:
        if job.item.kind == "evaluation":
            self.fail(job, "the job process exited with signal 11")
        else:
            super().finish(job)


class FullDiskWorker(Worker):
    """It has no disk space, and therefore claims nothing."""

    is_healthy = False

    def start(self) -> None:
        self.disk_free_bytes = 0
        super().start()


class SlowWorker(Worker):
    """Its evaluation jobs are slow, and its first self-play job hangs while renewing its lease."""

    is_healthy = False
    _has_hung = False

    def measure_job_s(self, item: Item) -> float:
        if item.kind == "selfplay" and not self._has_hung:
            self._has_hung = True
            return float("inf")
        return super().measure_job_s(item) * (SLOW_FACTOR if item.kind == "evaluation" else 1)


class Liar(Worker):
    """The base of dishonest workers, which call `misbehave` at regular intervals."""

    is_honest = False
    _next_misconduct_at = 0.0

    def follow_state(self) -> None:
        super().follow_state()
        if self.is_running and self.cluster.now >= self._next_misconduct_at:
            self._next_misconduct_at = self.cluster.now + MISCONDUCT_INTERVAL_S
            self.misbehave()

    def misbehave(self) -> None:
        """Propose commands that no job asked for."""

    def attempt(self, command: c.Command) -> None:
        with suppress(ForbiddenError):
            self.propose(command)

    def report(self, command: c.RegisterShard | c.CompleteWork) -> None:
        self.propose(command)

    def queue_promotion_match(self, model: Model, opponent: str, openings: int) -> None:
        """Queue the next openings of a promotion match for this node."""
        played = model.matches.get(opponent)
        first = 0 if played is None else sum(played.histogram)
        simulations = self.cluster.settings.pipeline.evaluation_simulations
        self.attempt(
            c.AddWork(
                config=model.config,
                payload=EvaluationWork(model.sha256, opponent, openings, simulations, None, first),
                priority=1000,
                max_attempts=1,
                timeout_s=3600,
                target=self.name,
                by=self.name,
            )
        )


class LimitValueWorker(Liar):
    """Sets one field of each report to a limit of its type, and opens sessions in a loop."""

    is_healthy = False
    _has_flooded = False

    def report(self, command: c.RegisterShard | c.CompleteWork) -> None:
        rng = self.cluster.rng
        if isinstance(command, c.RegisterShard):
            text, shard = rng.choice(list_limit_variants(command.shard))
            command = replace(command, shard=shard)
        else:
            text, outcome = rng.choice(list_limit_variants(command.outcome))
            command = replace(command, outcome=outcome)
        self.cluster.trace.add_event(self.name, f"reports {text} for item {command.item}")
        self.cluster.counts.events["limit_values"] += 1
        with suppress(c.CommandError):
            self.propose(command)

    def complete(self, job: Job, outcome: Outcome) -> None:
        super().complete(job, outcome)
        if self.cluster.state.work.validate_claim(job.item.id, job.claim) is None:
            self.fail(job, "the job returned an invalid result")

    def misbehave(self) -> None:
        if not self._has_flooded and self.cluster.now >= SESSION_FLOOD_AT_S:
            self._has_flooded = True
            self.cluster.trace.add_event(self.name, f"opens {MAX_SESSIONS} sessions")
            for _ in range(MAX_SESSIONS):
                self.cluster.log.request_session(self.proposer)


class InflatingWorker(Liar):
    """Reports that the candidate won every game."""

    def play(self, item: Item, work: EvaluationWork) -> list[bool]:
        return [True for _ in super().play(item, work)]


class SuppressingWorker(Liar):
    """Reports that the candidate lost every game."""

    def play(self, item: Item, work: EvaluationWork) -> list[bool]:
        return [False for _ in super().play(item, work)]


class ForkingWorker(InflatingWorker):
    """Also signs conflicting hashgraph events, which `PanelMembers` models."""


class LoneGpuWorker(InflatingWorker):
    """Declares the cluster's only GPU, trains weak models, and inflates their results."""

    def train(self, item: Item, work: TrainingWork, seconds: float) -> Outcome:
        return self.jobs.train(item.config, work, seconds, is_defective=bool(work.track))


class ReportAndLeaveWorker(InflatingWorker):
    """Reports a weak candidate's matches itself, then stops evaluating to prevent a panel."""

    _returns_at: float | None = None

    def measure_job_s(self, item: Item) -> float:
        return 0.0 if item.kind == "evaluation" else super().measure_job_s(item)

    def play(self, item: Item, work: EvaluationWork) -> list[bool]:
        # True results for the other candidates keep it out of quarantine.
        if self._is_weak(work.candidate) and not work.task:
            return super().play(item, work)
        return Worker.play(self, item, work)

    def _is_weak(self, model: str) -> bool:
        return self.jobs.get_elo(model) <= self.jobs.get_champion_elo(CONFIG) - DEFECT_ELO / 2

    def follow_state(self) -> None:
        super().follow_state()
        state = self.cluster.state
        if not self.is_running or CONFIG not in state.configs.rows:
            return
        if self._returns_at is not None:
            if self.cluster.now >= self._returns_at:
                self._returns_at = None
                self._announce_evaluation(is_enabled=True)
            return
        champion = state.configs.rows[CONFIG].champion
        weak = [it for it in state.models.with_verdict(CONFIG, None) if self._is_weak(it.sha256)]
        if champion is None or not weak or state.panels.find_open(weak[-1].sha256):
            return
        self.release_jobs("preempted")
        for opponent in (champion, HEURISTIC):
            self.queue_promotion_match(weak[-1], opponent, MIN_MATCH_OPENINGS)
            self.claim_work(1, [])
            super().follow_state()
        self._returns_at = self.cluster.now + ABSENCE_S
        self._announce_evaluation(is_enabled=False)

    def _announce_evaluation(self, *, is_enabled: bool) -> None:
        kinds = ("selfplay", "training", "evaluation") if is_enabled else ("selfplay", "training")
        self.abilities = replace(self.abilities, kinds=kinds)
        self.announce()


class VerdictRewritingWorker(Liar):
    """Adds won openings to the promotion match of the latest rejected candidate."""

    def play(self, item: Item, work: EvaluationWork) -> list[bool]:
        is_decided = self.cluster.state.models.rows[work.candidate].verdict is not None
        return [won or is_decided for won in super().play(item, work)]

    def misbehave(self) -> None:
        for model in self.cluster.state.models.with_verdict(CONFIG, "rejected")[-1:]:
            if model.verdict is not None and model.verdict.against is not None:
                self.queue_promotion_match(model, model.verdict.against, MIN_MATCH_OPENINGS)


class TaskCancellingWorker(Liar):
    """Cancels the evaluation work of other nodes, and retries cancelled work."""

    def misbehave(self) -> None:
        items = list(self.cluster.state.work.matching(CONFIG, "evaluation"))
        for item in items:
            if item.live and item.target != self.name:
                self.attempt(c.CancelWork(item=item.id, by=self.name))
        for item in [item for item in items if item.state == "cancelled"][-1:]:
            self.attempt(c.RetryWork(item=item.id, by=self.name))


FAULTY_WORKERS: Final[dict[Scenario, type[Worker]]] = {
    "crashing": CrashingWorker,
    "full_disk": FullDiskWorker,
    "slow": SlowWorker,
    "limit_values": LimitValueWorker,
    "inflating": InflatingWorker,
    "suppressing": SuppressingWorker,
    "forking": ForkingWorker,
    "lone_gpu": LoneGpuWorker,
    "report_and_leave": ReportAndLeaveWorker,
    "rewrite_verdict": VerdictRewritingWorker,
    "cancel_tasks": TaskCancellingWorker,
}
