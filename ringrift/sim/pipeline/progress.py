"""The invariants about what must happen in time."""

from collections.abc import Sequence
from typing import Final

from ringrift.base.format import format_duration
from ringrift.cluster.pipeline.evaluation.budget import TEST_DELAY_MS
from ringrift.cluster.state.formats import NEWEST
from ringrift.sim.pipeline.cluster import Cluster
from ringrift.sim.pipeline.faulty import SuppressingWorker
from ringrift.sim.pipeline.fleet import Fleet
from ringrift.sim.pipeline.jobs import Jobs
from ringrift.sim.pipeline.plan import CONFIG
from ringrift.wire.panels import MIN_PANEL_SIZE
from ringrift.wire.views import ProblemView

CLEARLY_STRONGER_ELO: Final = 100.0
MIN_STRONGER_CANDIDATES: Final = 3
"""A test may reject one stronger candidate by chance, and a newer candidate may supersede it."""
PROMOTION_TIMEOUT_S: Final = 90 * 60.0
SELFPLAY_TIMEOUT_S: Final = 60 * 60.0
TRAINING_TIMEOUT_S: Final = 90 * 60.0
UPGRADE_TIMEOUT_S: Final = 10 * 60.0


class ProgressChecker:
    """Checks that the first game configuration keeps playing, training and promoting."""

    def __init__(self, cluster: Cluster, fleet: Fleet, jobs: Jobs) -> None:
        self._cluster = cluster
        self._fleet = fleet
        self._jobs = jobs
        self._champion: str | None = None
        self._champion_since_ms = cluster.log.now_ms
        self._produced: dict[str, tuple[int, float]] = {}
        self._is_explained = False

    def step(self) -> None:
        """Restart the promotion timer if the champion changed, or while the format is old."""
        log = self._cluster.log
        champion = log.state.configs.rows[CONFIG].champion
        if champion != self._champion or log.format < NEWEST:
            self._champion = champion
            self._champion_since_ms = log.now_ms
            self._is_explained = False

    def check(self, problems: Sequence[ProblemView]) -> None:
        """Raise `Violation` if progress is overdue. `problems` is the current health report."""
        cluster = self._cluster
        log = cluster.log
        if log.format < NEWEST and cluster.now > cluster.plan.upgrade_at_s + UPGRADE_TIMEOUT_S:
            raise log.build_violation("upgrades finish", f"the state format is still {log.format}.")
        if self._count_reliable_workers():
            self._check_production("games", SELFPLAY_TIMEOUT_S)
            self._check_production("models", TRAINING_TIMEOUT_S)
        waited_s = self._measure_wait_s()
        is_expected = self._expects_promotions()
        if is_expected:
            cluster.counts.longest_wait_s = max(cluster.counts.longest_wait_s, waited_s)
        if waited_s < PROMOTION_TIMEOUT_S + self._count_other_tests() * TEST_DELAY_MS / 1000:
            return
        text = f"clearly stronger candidates have waited for {format_duration(waited_s)}"
        if is_expected:
            raise log.build_violation("stronger models are promoted", f"{text}.")
        self._check_health(problems, text)

    def _check_production(self, name: str, timeout_s: float) -> None:
        cluster = self._cluster
        count = cluster.counts.events[name]
        previous, since = self._produced.get(name, (0, 0.0))
        if count != previous:
            self._produced[name] = count, cluster.now
        elif cluster.now - since >= timeout_s:
            text = f"no new {name} for {format_duration(cluster.now - since)}."
            raise cluster.log.build_violation("self-play and training continue", text)

    def _measure_wait_s(self) -> float:
        """Return how long the champion has outlasted several clearly stronger candidates."""
        log = self._cluster.log
        threshold = self._jobs.get_champion_elo(CONFIG) + CLEARLY_STRONGER_ELO
        published_ms = [
            model.at_ms
            for model in log.state.models.for_config(CONFIG)
            if model.at_ms >= self._champion_since_ms
            and self._jobs.get_elo(model.sha256) >= threshold
        ]
        if len(published_ms) < MIN_STRONGER_CANDIDATES:
            return 0.0
        return (log.now_ms - published_ms[0]) / 1000

    def _count_other_tests(self) -> int:
        """Count the champion's weaker challengers. The budget can delay the test after each."""
        threshold = self._jobs.get_champion_elo(CONFIG) + CLEARLY_STRONGER_ELO
        return sum(
            self._champion in model.matches and self._jobs.get_elo(model.sha256) < threshold
            for model in self._cluster.state.models.for_config(CONFIG)
        )

    def _count_reliable_workers(self) -> int:
        return self._cluster.plan.workers - (self._fleet.faulty is not None)

    def _expects_promotions(self) -> bool:
        """Return whether the consensus mode promises promotions despite the plan's faults."""
        plan = self._cluster.plan
        if plan.scenario == "checkpoints":
            return False  # Every imported model is tested before any newer candidate.
        reliable = self._count_reliable_workers()
        can_certify = reliable >= MIN_PANEL_SIZE and plan.scenario != "churn"
        # Only a panel can outvote a member that hides wins.
        if plan.consensus == "required" or isinstance(self._fleet.faulty, SuppressingWorker):
            return can_certify
        return reliable > 0

    def _check_health(self, problems: Sequence[ProblemView], stall: str) -> None:
        faulty = self._fleet.faulty
        if faulty is None or (faulty.is_healthy and not faulty.row.is_quarantined):
            return
        if not any(faulty.name in f"{it.what} {it.because}" for it in problems):
            kinds = ", ".join(it.kind for it in problems) or "no problem"
            text = f"{stall}, but health reports {kinds} without naming this node."
            raise self._cluster.log.build_violation("health explains stalls", text, faulty.name)
        if not self._is_explained:
            self._is_explained = True
            self._cluster.counts.events["stalls_explained"] += 1
