"""An honest worker: claims work under the production admission and backoff rules, and reports."""

from dataclasses import dataclass
from typing import ClassVar, Final

from ringrift.cluster.circuits import CircuitBreakers
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.members import Abilities
from ringrift.cluster.state.results import Claimed, Refused
from ringrift.cluster.state.work import (
    EvaluationWork,
    Item,
    Outcome,
    SelfplayOutcome,
    SelfplayWork,
    TrainingWork,
    TransferWork,
)
from ringrift.node.worker.admission import choose_kinds
from ringrift.node.worker.worker import JOB_BACKOFF, PREEMPTION_DELAY_S
from ringrift.sim.pipeline.cluster import Cluster, Node
from ringrift.sim.pipeline.jobs import DECISIONS_PER_GAME, Jobs, summarize_games
from ringrift.wire.panels import TaskResult
from ringrift.wire.views import CircuitState
from ringrift.wire.work_kinds import Kind

MAX_SLOWDOWN: Final = 3.0
BACKENDS: Final = ("avx2", "avx512", "neon")


@dataclass(slots=True)
class Job:
    """A running job. `ends_at` is infinite if it hangs."""

    item: Item
    claim: int
    started_at: float
    ends_at: float
    slots: int = 1


class Worker(Node):
    """A node that runs modeled jobs.

    Attributes:
        task_results: The results of this boot's panel tasks, by stage and task number.
    """

    is_honest: ClassVar[bool] = True
    """Whether it reports only true results and proposes only what a worker should."""
    is_healthy: ClassVar[bool] = True
    """Whether it delivers evaluation results at a normal speed."""

    def __init__(
        self, cluster: Cluster, name: str, abilities: Abilities, supports: int, jobs: Jobs
    ) -> None:
        super().__init__(cluster, name, abilities, supports)
        self.jobs = jobs
        self.running: list[Job] = []
        self.task_results: dict[int, dict[int, TaskResult]] = {}
        self._slowdown = cluster.rng.uniform(1, MAX_SLOWDOWN)
        self._backend = cluster.rng.choice(BACKENDS) if cluster.plan.has_mixed_backends else ""
        self._circuits = CircuitBreakers()
        self._circuits_generation = 0
        self._waiting_since: float | None = None
        self._started_at_index = 0

    def start(self) -> None:
        """Begin a new boot, which passes the known-answer check if the previous boot failed it."""
        super().start()
        self._started_at_index = self.cluster.state.index
        if self.row.failed_check is not None:
            self.propose(c.PassCheck(node=self.name, boot=self.proposer.boot))

    def fail_check(self) -> None:
        """Report a wrong answer in the known-answer check."""
        self.propose(
            c.FailCheck(
                node=self.name,
                boot=self.proposer.boot,
                started_at_index=self._started_at_index,
                error="self-play gave a wrong answer",
            )
        )

    def stop(self) -> None:
        super().stop()
        self.running.clear()
        self.task_results.clear()
        self._circuits.reset()

    def list_claims(self) -> list[tuple[int, int]]:
        return [(job.item.id, job.claim) for job in self.running]

    def follow_state(self) -> None:
        super().follow_state()
        if self.row.circuits_generation > self._circuits_generation:
            self._circuits_generation = self.row.circuits_generation
            self._circuits.reset()
        work = self.cluster.state.work
        for job in list(self.running):
            if work.validate_claim(job.item.id, job.claim) is not None:
                self.running.remove(job)
            elif job.ends_at <= self.cluster.now:
                self.running.remove(job)
                self.finish(job)
        if self.row.mode == "draining":
            self.release_jobs("the node is draining")

    def release_jobs(self, reason: str) -> None:
        """Stop every job in an orderly way, which keeps its finished games."""
        while self.running:
            job = self.running.pop()
            self.register_shards(job)
            self.propose(c.ReturnWork(item=job.item.id, claim=job.claim, reason=reason))

    def claim_work(self, workers: int, urgent: list[Item]) -> None:
        """Fill the free slots, and preempt self-play for the pending items in `urgent`."""
        if self.count_free_slots() <= 0:
            self._preempt(workers, urgent)
        while (free := self.count_free_slots()) > 0:
            kinds, is_single = self._choose_kinds(self.check_admission().kinds)
            if not kinds:
                return
            slots = 1 if is_single else free
            boot = self.proposer.boot
            result = self.propose(c.ClaimWork(node=self.name, boot=boot, kinds=kinds, slots=slots))
            if not isinstance(result, Claimed) or not result.items:
                return
            for number in result.items:
                job = self.start_job(self.cluster.state.work.rows[number], result.claim)
                self.running.append(job)

    def count_free_slots(self) -> int:
        return self.abilities.slots - sum(job.slots for job in self.running)

    def start_job(self, item: Item, claim: int) -> Job:
        now = self.cluster.now
        return Job(item, claim, now, now + self.measure_job_s(item))

    def _choose_kinds(self, admitted: tuple[Kind, ...]) -> tuple[tuple[Kind, ...], bool]:
        claimable = self.cluster.state.filter_claimable_kinds(self.name, admitted)
        circuits: dict[Kind, CircuitState] = {
            kind: self._circuits.state(kind, self.cluster.now) for kind in claimable
        }
        running = set[Kind](job.item.kind for job in self.running)
        return choose_kinds(circuits, running, running)

    def _preempt(self, workers: int, urgent: list[Item]) -> None:
        now = self.cluster.now
        targets = {item.target for item in urgent} & {None, self.name}
        admitted = self.check_admission().kinds if targets else ()
        kinds: tuple[Kind, ...] = tuple(kind for kind in admitted if kind != "selfplay")
        if not kinds or not self._choose_kinds(kinds)[0]:
            self._waiting_since = None
            return
        if self._waiting_since is None:
            self._waiting_since = now
        delay_s = 0.0 if self.name in targets else PREEMPTION_DELAY_S * (workers - 1)
        if now - self._waiting_since >= delay_s:
            self.preempt_one()

    def preempt_one(self) -> None:
        """Stop the oldest self-play job that does not hang, if there is one."""
        for job in self.running:
            if job.item.kind == "selfplay" and job.ends_at < float("inf"):
                self.running.remove(job)
                self.finish(job)
                return

    def measure_job_s(self, item: Item) -> float:
        return self._slowdown * self.jobs.estimate_duration_s(item)

    def finish(self, job: Job) -> None:
        """Report the result of a job that has ended or was preempted."""
        item = job.item
        seconds = min(self.cluster.now, job.ends_at) - job.started_at
        match item.payload:
            case SelfplayWork():
                games = self.register_shards(job)
                if not games:
                    self.propose(c.ReturnWork(item=item.id, claim=job.claim, reason="preempted"))
                    return
                outcome = SelfplayOutcome(games, DECISIONS_PER_GAME * games, seconds)
            case TrainingWork() as work:
                outcome = self.train(item, work, seconds)
            case TransferWork() as work:
                outcome = self.jobs.transfer(work)
            case EvaluationWork() as work:
                outcome = summarize_games(item.config, work, self.play(item, work), seconds)
        self.complete(job, outcome)

    def register_shards(self, job: Job) -> int:
        """Register the games that a self-play job has finished, and return their number."""
        work = job.item.payload
        if not isinstance(work, SelfplayWork):
            return 0
        share = min(1.0, (self.cluster.now - job.started_at) / (job.ends_at - job.started_at))
        games = int(work.games * share)
        run_id = self.cluster.draw_hex(32)
        for first in range(0, games, work.games_per_shard):
            count = min(work.games_per_shard, games - first)
            shard = self.jobs.play_shard(job.item.config, work, run_id, first, count)
            self.report(c.RegisterShard(item=job.item.id, claim=job.claim, shard=shard))
        return games

    def train(self, item: Item, work: TrainingWork, seconds: float) -> Outcome:
        return self.jobs.train(item.config, work, seconds)

    def play(self, item: Item, work: EvaluationWork) -> list[bool]:
        return self.jobs.play_games(item.config, work, self._backend)

    def complete(self, job: Job, outcome: Outcome) -> None:
        if (task := job.item.panel_task) is not None and isinstance(outcome, TaskResult):
            self.task_results.setdefault(task.stage, {})[task.number] = outcome
        self.report(c.CompleteWork(item=job.item.id, claim=job.claim, outcome=outcome))
        self._circuits.record_success(job.item.kind, self.cluster.now)

    def fail(self, job: Job, reason: str) -> None:
        self.propose(c.FailWork(item=job.item.id, claim=job.claim, reason=reason))
        self._circuits.record_failure(job.item.kind, reason, self.cluster.now, JOB_BACKOFF)

    def report(self, command: c.RegisterShard | c.CompleteWork) -> None:
        """Submit a report, which the state machine must accept because it is plausible."""
        result = self.propose(command)
        item = self.cluster.state.work.rows[command.item]
        if isinstance(command, c.CompleteWork):
            is_accepted = item.state == "completed"
        else:
            is_accepted = command.shard.sha256 in self.cluster.state.shards.rows
        if isinstance(result, Refused) or not is_accepted:
            text = f"{type(command).__name__} for {item.kind} item {item.id} returned {result}."
            raise self.cluster.log.build_violation("honest reports are accepted", text, self.name)
