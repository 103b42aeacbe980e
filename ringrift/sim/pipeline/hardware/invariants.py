"""Check that a fleet of any shape makes progress. tests/sim/README.md lists the rules."""

from collections import Counter, defaultdict
from collections.abc import Sequence
from collections.abc import Set as AbstractSet
from typing import Final

from ringrift.base.config_names import count_players
from ringrift.base.format import format_duration
from ringrift.cluster.pipeline.cluster.tracks import is_gpu_model
from ringrift.cluster.pipeline.evaluation.budget import compute_max_test_delay_ms
from ringrift.cluster.pipeline.models.cpu_champions import find_cpu_champion
from ringrift.cluster.state.models import Model
from ringrift.cluster.state.work import EvaluationWork, Item
from ringrift.node.worker.kinds.training import MAX_TRAINING_S
from ringrift.sim.hardware_report import HardwareReport
from ringrift.sim.pipeline.cluster import Cluster
from ringrift.sim.pipeline.hardware.host import Host
from ringrift.sim.pipeline.hardware.learning import BREAKTHROUGH_ELO, BUILTIN_ELO
from ringrift.sim.pipeline.jobs import Jobs

MAX_STARTUP_S: Final = 300.0
MAX_WAIT_S: Final = 1.5 * MAX_TRAINING_S
"""Work may wait for one training job, with its preparation, because those are not preempted."""
VERDICT_GAMES: Final = 2_000
"""A test plays up to 400 games. The rest covers bad luck, confirmation and the test before it."""


class FleetInvariants:
    """Observes each step. `violations` has the first violation of each invariant."""

    def __init__(self, cluster: Cluster, jobs: Jobs) -> None:
        self.violations: dict[str, str] = {}
        self._cluster = cluster
        self._jobs = jobs
        self._true_since: dict[object, float] = {}
        self._test_s = defaultdict[str, float](float)
        self._test_games = Counter[str]()
        self._counted_items: set[int] = set()

    def check(self, hosts: Sequence[Host], step_s: float) -> None:
        """Check the state after the hosts have claimed their work."""
        state = self._cluster.state
        pending = [item for item in state.work.pending() if item.kind != "selfplay"]
        running = [job.item for host in hosts for job in host.running]
        if self._cluster.now >= MAX_STARTUP_S and not state.shards.rows:
            self._report("games start", "no games have been stored")
        for kind in ("selfplay", "training", "evaluation"):
            is_waiting = kind == "selfplay" or any(item.kind == kind for item in pending)
            is_starved = is_waiting and all(item.kind != kind for item in running)
            if self._measure(kind, is_starved) > MAX_WAIT_S:
                self._report("no work starves", f"no {kind} job runs")
        for host in hosts:
            self._check_host(host, pending)
            self._charge(host, step_s)
        for config, row in state.configs.rows.items():
            candidates = state.models.with_verdict(config, None)
            small = [model for model in candidates if not is_gpu_model(state, model)]
            self._check_title(
                config, "champion", state.models.rows.get(row.champion or ""), candidates
            )
            self._check_title(config, "CPU champion", find_cpu_champion(state, row), small)

    def compare(
        self, report: HardwareReport, smaller: HardwareReport, decided: AbstractSet[str]
    ) -> None:
        """Check that the fleet did not do clearly worse than a part of it.

        The margins cover one lucky candidate, and a test that takes twice its usual games.

        Args:
            report: The measurements of this fleet.
            smaller: The measurements with fewer hosts.
            decided: The boards on which the smaller fleet promoted a +50 Elo candidate.
        """
        rule = "more hosts do no harm"
        gains = zip(report.hourly_cpu_champion_gain, smaller.hourly_cpu_champion_gain, strict=True)
        for gain, other in gains:
            if gain < other - BREAKTHROUGH_ELO:
                text = f"the CPU champions gain {other - gain:.0f} Elo more on {smaller.shape}"
                self._report(rule, text)
        for board in sorted(decided):
            waited_s = report.longest_verdict_s.get(board, 0.0)
            if waited_s > 2 * smaller.longest_verdict_s[board] + MAX_WAIT_S:
                self._report(rule, f"verdicts on {board} are over twice as fast on {smaller.shape}")

    def _check_host(self, host: Host, pending: Sequence[Item]) -> None:
        for item in pending:
            waited_s = (self._cluster.log.now_ms - item.queued_at_ms) / 1000
            if item.target == host.name and waited_s > MAX_WAIT_S:
                self._report(
                    "assigned work is claimed", f"{host.name} leaves {item.kind} #{item.id}"
                )
        if not host.kind.gpu_speed:
            for job in (job for job in host.running if job.item.needs.gflop):
                # A short match is useful, because it confirms the results of the only GPU.
                is_long = self._cluster.now - job.started_at > MAX_WAIT_S
                if is_long or job.item.kind == "training":
                    text = f"{host.name} runs {job.item.kind} #{job.item.id} of a GPU model"
                    self._report("hosts suit their work", text)
            return
        has_work = any(item.needs.gpu and item.target in (None, host.name) for item in pending)
        if self._measure(host.name, has_work and not host.has_gpu_job) > MAX_WAIT_S:
            self._report("GPUs run waiting work", f"the GPU of {host.name} is idle")

    def _charge(self, host: Host, step_s: float) -> None:
        for job in host.running:
            item = job.item
            work = item.payload
            if isinstance(work, EvaluationWork) and not work.rating:
                self._test_s[item.config] += step_s
                if item.id not in self._counted_items:
                    self._counted_items.add(item.id)
                    games = work.openings * count_players(item.config)
                    self._test_games[item.config] += len(work.task.games) if work.task else games

    def _check_title(
        self, config: str, title: str, holder: Model | None, candidates: Sequence[Model]
    ) -> None:
        get_elo = self._jobs.get_elo
        if holder is None:
            if self._cluster.now >= MAX_STARTUP_S:
                self._report("titles are held", f"{config} has no {title}")
            return
        elo = get_elo(holder.sha256)
        if elo < BUILTIN_ELO - BREAKTHROUGH_ELO:
            self._report("titles are held", f"the {title} of {config} has {elo:.0f} Elo")
        is_challenged = any(get_elo(it.sha256) >= elo + BREAKTHROUGH_ELO for it in candidates)
        waited_s = self._measure((title, holder.sha256), is_challenged)
        if waited_s and waited_s > self._compute_verdict_bound_s(config):
            text = f"a +50 Elo candidate for {title} of {config} waited {format_duration(waited_s)}"
            self._report("verdicts follow the budget", text)

    def _compute_verdict_bound_s(self, config: str) -> float:
        """Return the time to wait for two tests and for slots, and to play `VERDICT_GAMES`."""
        cost_s = VERDICT_GAMES * self._test_s[config] / max(1, self._test_games[config])
        delay_s = compute_max_test_delay_ms(self._cluster.state, frozenset()) / 1000
        return 2 * delay_s + cost_s + MAX_WAIT_S

    def _measure(self, key: object, condition: bool) -> float:
        """Return for how long a condition has held without interruption."""
        if not condition:
            self._true_since.pop(key, None)
            return 0.0
        return self._cluster.now - self._true_since.setdefault(key, self._cluster.now)

    def _report(self, invariant: str, text: str) -> None:
        self.violations.setdefault(invariant, f"{text} after {format_duration(self._cluster.now)}")
