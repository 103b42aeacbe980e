"""Run one seed of the pipeline tier in steps of virtual time."""

import random
from typing import Final

from ringrift.cluster.state.formats import NEWEST
from ringrift.settings.schema import PromotionSettings, Settings
from ringrift.sim.network import EventQueue
from ringrift.sim.pipeline.archivist import Archivist
from ringrift.sim.pipeline.cluster import Cluster
from ringrift.sim.pipeline.fleet import Fleet
from ringrift.sim.pipeline.inspection import Inspector
from ringrift.sim.pipeline.jobs import Jobs
from ringrift.sim.pipeline.leader import Leader
from ringrift.sim.pipeline.log import Log
from ringrift.sim.pipeline.operator import Operator
from ringrift.sim.pipeline.panels import PanelMembers
from ringrift.sim.pipeline.plan import VOTERS, Plan
from ringrift.sim.pipeline.progress import ProgressChecker
from ringrift.sim.pipeline.safety import SafetyChecker
from ringrift.sim.pipeline_coverage import PipelineCounts
from ringrift.sim.simulation import SeedResult, build_seed_result
from ringrift.sim.trace import Detail, Trace

STEPS_PER_INSPECTION: Final = 30
LEADER_DOWNTIME_S: Final = 60.0


def run_plan(seed: int, plan: Plan, detail: Detail = "none") -> SeedResult:
    """Simulate a plan, and return its counts and the first violation, if any."""
    simulation = PipelineSimulation(seed, plan, detail)
    cluster = simulation.cluster
    error = None
    try:
        simulation.run()
    except Exception as raised:  # noqa: BLE001 - any crash is a violation
        error = raised
    cluster.counts.simulated_s = cluster.now
    size = VOTERS + plan.workers
    return build_seed_result(seed, size, cluster.counts, cluster.trace, error, cluster.now)


class PipelineSimulation:
    """A cluster with default settings, except for the plan's consensus mode."""

    def __init__(self, seed: int, plan: Plan, detail: Detail) -> None:
        events = EventQueue()
        trace = Trace(lambda: events.now, detail)
        counts = PipelineCounts()
        self.cluster = cluster = Cluster(
            plan=plan,
            settings=Settings(
                profile="simulated", promotion=PromotionSettings(consensus=plan.consensus)
            ),
            events=events,
            trace=trace,
            counts=counts,
            log=Log(events, trace, counts),
            rng=random.Random(f"pipeline {seed}"),
        )
        jobs = Jobs(cluster)
        self._fleet = Fleet(cluster, jobs)
        self._leader = Leader(cluster)
        self._panels = PanelMembers(cluster)
        self._operator = Operator(cluster, self._fleet, jobs)
        self._archivist = Archivist(cluster, self._fleet)
        self._inspector = Inspector(cluster)
        self._safety = SafetyChecker(cluster, self._fleet, jobs)
        self._progress = ProgressChecker(cluster, self._fleet, jobs)

    def run(self) -> None:
        """Run the plan to its end. Raises `Violation`, or whatever production code raises."""
        cluster = self.cluster
        plan = cluster.plan
        cluster.trace.add_event("plan", str(plan))
        self._bootstrap()
        for step in range(1, round(plan.duration_s / plan.step_s) + 1):
            cluster.events.run(step * plan.step_s)
            self._step()
            if step % STEPS_PER_INSPECTION == 0:
                self._progress.check(self._inspector.build_views(self._leader))
                self._safety.check_all_frozen()
                self._archivist.step()
        if plan.scenario == "checkpoints":
            self._operator.overfill_registry()
            self._archivist.step()
            self._fleet.replicate_files()
            self._leader.run_controllers(only_due=False)
        self._inspector.reload_state()
        state = cluster.state
        cluster.trace.add_event("run", f"{state.index} entries, digest {state.digest()[:16]}")

    def _bootstrap(self) -> None:
        cluster = self.cluster
        for number in range(VOTERS):
            self._fleet.add_voter(f"v{number + 1}")
            self._leader.run_autopilot()
        self._leader.run_controllers()
        self._operator.start()
        self._fleet.start_workers()
        if cluster.plan.first_format < NEWEST:
            cluster.events.call_at(cluster.plan.upgrade_at_s, self._fleet.upgrade)
        self._schedule_leader_crash()

    def _step(self) -> None:
        cluster = self.cluster
        for node in cluster.list_running():
            node.follow_state()
        self._fleet.step()
        self._panels.step()
        self._leader.run_controllers()
        if (successor := self._leader.run_autopilot()) is not None:
            self._elect(successor)
        self._claim_work()
        self._safety.step()
        self._progress.step()
        self._inspector.check_size()

    def _claim_work(self) -> None:
        workers = self._fleet.list_workers()
        urgent = [item for item in self.cluster.state.work.pending() if item.kind != "selfplay"]
        self.cluster.rng.shuffle(workers)
        for worker in workers:
            worker.claim_work(len(workers), urgent)

    def _schedule_leader_crash(self) -> None:
        cluster = self.cluster
        if cluster.plan.term_s is not None:
            term_s = LEADER_DOWNTIME_S + cluster.rng.expovariate(1 / cluster.plan.term_s)
            cluster.events.call_later(term_s, self._crash_leader)

    def _crash_leader(self) -> None:
        cluster = self.cluster
        crashed = cluster.leader
        cluster.trace.add_event("fault", f"the leader {crashed.name} crashes")
        crashed.stop()
        cluster.events.call_later(LEADER_DOWNTIME_S, crashed.start)
        self._elect(cluster.rng.choice([it for it in cluster.state.voters if it != crashed.name]))
        self._schedule_leader_crash()

    def _elect(self, voter: str) -> None:
        cluster = self.cluster
        cluster.counts.events["leader_changes"] += 1
        cluster.log.start_term(voter, self._inspector.reload_state())
        models = self._leader.models
        self._leader = Leader(cluster)
        self._leader.models = models
