"""Run one seed on modeled hardware, with a server profile."""

import itertools
import random
from typing import Final

from ringrift.cluster.pipeline.training.retirement import batch_hashes
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import NEWEST
from ringrift.cluster.state.results import Applied, Refused
from ringrift.cluster.state.shards import ShardFacts
from ringrift.node.worker.sample_cache import list_training_configs
from ringrift.settings.profile import load_settings
from ringrift.sim.network import EventQueue
from ringrift.sim.pipeline.archivist import Archivist
from ringrift.sim.pipeline.cluster import Cluster
from ringrift.sim.pipeline.fleet import REPLACEMENT_DELAY_S, Fleet
from ringrift.sim.pipeline.hardware.costs import GAME_COSTS, OPTIMIZER_STATE_FACTOR
from ringrift.sim.pipeline.hardware.disk import Disk
from ringrift.sim.pipeline.hardware.fleets import VOTER_DISK_BYTES, HostType, parse_shape
from ringrift.sim.pipeline.hardware.host import Host
from ringrift.sim.pipeline.hardware.invariants import FleetInvariants
from ringrift.sim.pipeline.hardware.learning import BUILTIN_ELO, Learning
from ringrift.sim.pipeline.hardware.recorder import HOUR_S, Recorder
from ringrift.sim.pipeline.inspection import Inspector
from ringrift.sim.pipeline.jobs import Jobs
from ringrift.sim.pipeline.leader import Leader
from ringrift.sim.pipeline.log import Log
from ringrift.sim.pipeline.panels import PanelMembers
from ringrift.sim.pipeline.plan import VOTERS, Plan
from ringrift.sim.pipeline.safety import SafetyChecker
from ringrift.sim.pipeline_coverage import PipelineCounts
from ringrift.sim.simulation import SeedResult, build_seed_result
from ringrift.sim.trace import Detail, Trace
from ringrift.wire.presets import PARAMETERS, TRUNKS

STEP_S: Final = 10.0
STEPS_PER_CLEANUP: Final = 12
STEPS_PER_INSPECTION: Final = 60
RETIREMENTS_PER_STEP: Final = 4
MAX_CLAIM_ROUNDS: Final = 4
"""A real worker preempts one job after another within a step."""
WARM_UP_S: Final = HOUR_S
"""An aged cluster is measured after this long, once its windows and caches have filled."""
SAMPLES_PER_DAY_PER_GPU: Final = 10_000_000
"""Each configuration's samples in the history of an aged cluster."""
MAX_HISTORY_SHARD_SAMPLES: Final = 10_000_000
MAX_COMPARED_HOSTS: Final = 4
"""Beyond this, one more host changes less than chance does, and a second run would be slow."""


def run_hardware(
    seed: int, fleet: str, hours: int, age_days: int, detail: Detail = "none"
) -> SeedResult:
    """Simulate a fleet, and return its measurements and the first violation, if any."""
    simulation = HardwareSimulation(seed, fleet, hours, age_days, detail)
    cluster = simulation.cluster
    error = None
    try:
        simulation.run()
        report = simulation.recorder.build_report(seed)
        cluster.counts.hardware.append(report)
        if hosts := min(cluster.plan.workers - 1, MAX_COMPARED_HOSTS):
            smaller = HardwareSimulation(seed, fleet, hours, age_days, max_hosts=hosts)
            smaller.run()
            other = smaller.recorder.build_report(seed)
            simulation.invariants.compare(report, other, smaller.recorder.decided_boards)
        if violations := simulation.invariants.violations:
            text = "; ".join(f"{name}: {text}" for name, text in violations.items())
            error = cluster.log.build_violation("every fleet makes progress", f"{text}.")
    except Exception as raised:  # noqa: BLE001 - any crash is a violation
        error = raised
    cluster.counts.simulated_s = cluster.now
    size = VOTERS + cluster.plan.workers
    return build_seed_result(seed, size, cluster.counts, cluster.trace, error, cluster.now)


class HardwareSimulation:
    """A fleet that loses one rented host, and has one breakthrough in training, every hour."""

    def __init__(
        self,
        seed: int,
        fleet: str,
        hours: int,
        age_days: int,
        detail: Detail = "none",
        max_hosts: int | None = None,
    ) -> None:
        events = EventQueue()
        trace = Trace(lambda: events.now, detail)
        counts = PipelineCounts()
        warm_up_s = WARM_UP_S if age_days else 0.0
        shape = parse_shape(fleet, seed)
        shape = shape._replace(hosts=shape.hosts[:max_hosts])
        self.cluster = cluster = Cluster(
            plan=_build_plan(len(shape.hosts), warm_up_s + hours * HOUR_S),
            settings=load_settings("voter", {"RINGRIFT_PIPELINE_CONFIGS": ",".join(shape.configs)}),
            events=events,
            trace=trace,
            counts=counts,
            log=Log(events, trace, counts),
            rng=random.Random(f"hardware {seed}"),
        )
        self._kinds = shape.hosts
        self._age_days = age_days
        self._jobs = Jobs(cluster)
        self.recorder = Recorder(cluster, self._jobs, warm_up_s, str(shape))
        self.invariants = FleetInvariants(cluster, self._jobs)
        self._learning = Learning(cluster, self._jobs)
        self._fleet = Fleet(cluster, self._jobs)
        self._leader = Leader(cluster, shares_interval_s=0.0)
        self._panels = PanelMembers(cluster)
        self._archivist = Archivist(cluster, self._fleet)
        self._inspector = Inspector(cluster)
        SafetyChecker(cluster, self._fleet, self._jobs)
        self._disks: dict[str, Disk] = {}
        self._numbers = itertools.count(1)
        cluster.log.observers.append(self._store_replicas)

    def run(self) -> None:
        """Run to the end. Raises `Violation`, or whatever production code raises."""
        cluster = self.cluster
        self._bootstrap()
        for step in range(1, round(cluster.plan.duration_s / STEP_S) + 1):
            cluster.events.run(step * STEP_S)
            self._step()
            if step % STEPS_PER_CLEANUP == 0:
                self._clean_disks()
            if step % STEPS_PER_INSPECTION == 0:
                self._inspector.build_views(self._leader)
                self._archivist.step()
            # Half past the hour, so that the last candidates have time for their tests.
            if (step * STEP_S) % HOUR_S == HOUR_S / 2:
                self._replace_rented_host()
                self._learning.break_through()
        self._inspector.reload_state()

    def _bootstrap(self) -> None:
        cluster = self.cluster
        for number in range(VOTERS):
            name = f"v{number + 1}"
            self._disks[name] = Disk(VOTER_DISK_BYTES, cluster.settings.node)
            self._fleet.add_voter(name)
            self._leader.run_autopilot()
        for _ in range(2):  # The second run sees the newest format.
            self._leader.run_controllers(only_due=False)
        for config in cluster.state.configs.rows:
            self._import_builtin(config)
            self._add_history(config)
        for kind in self._kinds:
            self._add_host(kind)

    def _propose(self, command: c.Command) -> None:
        result = self.cluster.leader.propose(command)
        assert not isinstance(result, Refused), result

    def _import_builtin(self, config: str) -> None:
        model = self._jobs.create_model(BUILTIN_ELO)
        by = self.cluster.leader.name
        self._propose(
            c.ImportNetwork(
                config=config,
                model=model,
                bytes=4 * PARAMETERS["scout"],
                parent=None,
                state=None,
                source="builtin",
                outlook=True,
                architecture=TRUNKS["scout"],
                by=by,
            )
        )
        self._propose(
            c.SetChampion(
                config=config, model=model, reason="built-in", restart_lineage=True, by=by
            )
        )

    def _add_history(self, config: str) -> None:
        """Register and retire the games of the cluster's earlier days."""
        cluster = self.cluster
        samples = self._age_days * SAMPLES_PER_DAY_PER_GPU * len(self._kinds)
        self._learning.earlier_samples[config] = cluster.settings.pipeline.max_reuse * samples
        games = MAX_HISTORY_SHARD_SAMPLES // GAME_COSTS[config].samples
        hashes = [cluster.draw_hex() for _ in range(samples // MAX_HISTORY_SHARD_SAMPLES)]
        run_id = cluster.draw_hex(32)
        for number, sha256 in enumerate(hashes):
            shard = ShardFacts(
                sha256=sha256,
                bytes=MAX_HISTORY_SHARD_SAMPLES,
                config=config,
                run_id=run_id,
                first_game=number * games,
                games=games,
                decisions=MAX_HISTORY_SHARD_SAMPLES,
                full_rows=MAX_HISTORY_SHARD_SAMPLES,
                steps=MAX_HISTORY_SHARD_SAMPLES,
                source="untrained",
            )
            self._propose(c.RegisterShard(item=0, claim=0, shard=shard))
        for batch in batch_hashes(hashes):
            self._propose(c.RetireShards(config=config, shards=batch))

    def _list_hosts(self) -> list[Host]:
        return [node for node in self.cluster.list_running() if isinstance(node, Host)]

    def _add_host(self, kind: HostType) -> None:
        name = f"{kind.name}-{next(self._numbers):03d}"
        disk = self._disks[name] = Disk(kind.disk_bytes, load_settings(kind.profile, {}).node)
        host = Host(self.cluster, name, kind, disk, self._jobs, self._learning, self.recorder)
        self._fleet.admit(name, "node", host.tls_key)
        self.cluster.nodes[name] = host
        host.start()

    def _replace_rented_host(self) -> None:
        cluster = self.cluster
        if rented := [host for host in self._list_hosts() if host.kind.is_rented]:
            host = cluster.rng.choice(rented)
            cluster.trace.add_event("fault", f"{host.name} is killed")
            cluster.counts.events["workers_replaced"] += 1
            host.stop()
            del self._disks[host.name]
            cluster.events.call_later(REPLACEMENT_DELAY_S, self._add_host, host.kind)

    def _step(self) -> None:
        cluster = self.cluster
        hosts = self._list_hosts()
        for host in hosts:
            host.advance(STEP_S)
        for node in cluster.list_running():
            node.follow_state()
        self._fleet.step()
        self._panels.step()
        self._leader.run_controllers()
        for _ in range(RETIREMENTS_PER_STEP):
            self._leader.run_controller("retirement")
        cluster.rng.shuffle(hosts)
        for host in hosts:
            self._claim_work(host, len(hosts))
        self.invariants.check(hosts, STEP_S)
        self.recorder.record_step(self._leader.compute_shares().views)
        counts = cluster.counts
        counts.peak_state_bytes = max(counts.peak_state_bytes, cluster.state.size_bytes)

    def _claim_work(self, host: Host, hosts: int) -> None:
        work = self.cluster.state.work
        # A real leader refills the queue between the claims of different nodes.
        if work.pending_counts["selfplay"] < host.count_free_slots():
            self._leader.run_controller("populator")
        previous = None
        for _ in range(MAX_CLAIM_ROUNDS):
            urgent = [item for item in work.pending() if item.kind != "selfplay"]
            if urgent == previous:
                return
            host.claim_work(hosts, urgent)
            previous = urgent

    def _store_replicas(self, node: str, command: c.Command, applied: Applied) -> None:
        if not isinstance(command, c.ReportFiles):
            return
        state = self.cluster.state
        for sha256 in command.has:
            if (shard := state.shards.rows.get(sha256)) is not None:
                size = shard.facts.bytes
            elif (model := state.models.rows.get(sha256)) is not None:
                size = model.provenance.bytes
            elif (model := state.models.find_by_optimizer_state(sha256)) is not None:
                size = OPTIMIZER_STATE_FACTOR * model.provenance.bytes
            else:
                continue
            if self._disks[node].store(sha256, size, self.cluster.now):
                self.recorder.record_replica(size)

    def _clean_disks(self) -> None:
        cluster = self.cluster
        state = cluster.state
        needed = {file.sha256 for file in state.needed_files()}
        optimizer_states = {it.provenance.state or "" for it in state.models.rows.values()}
        obsolete = optimizer_states - needed
        for name, disk in self._disks.items():
            node = cluster.nodes[name]
            self.recorder.record_disk(node.kind.name if isinstance(node, Host) else "voter", disk)
            disk.clean(needed, obsolete, list_training_configs(state, name), cluster.now)
            node.disk_free_bytes = disk.free_bytes


def _build_plan(workers: int, duration_s: float) -> Plan:
    return Plan(
        scenario="churn",
        consensus="auto",
        workers=workers,
        gpu_workers=workers,
        first_format=NEWEST,
        upgrade_at_s=0.0,
        game_s=1.0,
        stay_s=None,
        term_s=None,
        has_mixed_backends=False,
        duration_s=duration_s,
        step_s=STEP_S,
    )
