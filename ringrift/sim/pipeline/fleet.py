"""Admit, replace, restart and upgrade nodes, and replicate their files."""

import itertools
from collections import defaultdict
from typing import Final

from msgspec import UNSET

from ringrift.cluster.pipeline.training.retirement import batch_hashes
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import NEWEST
from ringrift.cluster.state.members import Abilities, Role
from ringrift.cluster.state.results import Applied
from ringrift.node.data.placement import ReplicaPlacement
from ringrift.sim.pipeline.cluster import Cluster, Node
from ringrift.sim.pipeline.faulty import FAULTY_WORKERS, LoneGpuWorker
from ringrift.sim.pipeline.jobs import Jobs
from ringrift.sim.pipeline.worker import Worker
from ringrift.wire.events import ModelImported, ModelPublished, ModelTransferred, ShardRegistered
from ringrift.wire.work_kinds import WORK_KINDS

REPLACEMENT_DELAY_S: Final = 60.0
UPGRADE_DURATION_S: Final = 120.0
SHARD_REPLICATION_INTERVAL_S: Final = 120.0
TOKEN_LIFETIME_S: Final = 600
WORKER_SLOTS: Final = 2
CORE_GFLOPS, GPU_GFLOPS = 50, 20_000
MEMORY_BYTES, GPU_MEMORY_BYTES = 64 << 30, 24 << 30


class Fleet:
    """Voters that run no jobs, and ephemeral workers.

    Attributes:
        faulty: The scenario's faulty worker, once it has joined.
    """

    def __init__(self, cluster: Cluster, jobs: Jobs) -> None:
        self.faulty: Worker | None = None
        self._cluster = cluster
        self._jobs = jobs
        self._supports = cluster.plan.first_format
        self._numbers = itertools.count(1)
        self._new_files: dict[str, str] = {}
        self._replicate_at = 0.0
        cluster.log.observers.append(self._record_files)

    def list_workers(self) -> list[Worker]:
        """Return the running workers."""
        return [node for node in self._cluster.list_running() if isinstance(node, Worker)]

    def add_voter(self, name: str) -> None:
        """Start a voter. The first one creates the cluster."""
        cluster = self._cluster
        node = Node(cluster, name, Abilities((), 1, 2, MEMORY_BYTES), self._supports)
        if cluster.nodes:
            self.admit(name, "voter", node.tls_key)
        else:
            cluster.log.leader = name
            cluster.log.create(name, cluster.plan.first_format)
        cluster.nodes[name] = node
        node.start()

    def admit(self, name: str, role: Role, key: str) -> None:
        leader = self._cluster.leader
        token = self._cluster.draw_hex()
        by = leader.name
        leader.propose(c.CreateToken(token=token, role=role, lifetime_s=TOKEN_LIFETIME_S, by=by))
        leader.propose(c.AdmitMember(token=token, member=name, name=name, key=key, by=by))

    def start_workers(self) -> None:
        """Start the plan's workers. The last becomes faulty once the format is the newest."""
        plan = self._cluster.plan
        workers = [self.add_worker(number < plan.gpu_workers) for number in range(plan.workers)]
        for worker in workers[:-1] if plan.scenario in FAULTY_WORKERS else workers:
            self._schedule_departure(worker)
        if plan.scenario in FAULTY_WORKERS:
            self._inject_fault(workers[-1])

    def add_worker(self, has_gpu: bool, kind: type[Worker] = Worker) -> Worker:
        abilities = Abilities(
            kinds=WORK_KINDS,
            slots=WORKER_SLOTS,
            cores=WORKER_SLOTS,
            memory_bytes=MEMORY_BYTES,
            gpu="Simulated GPU" if has_gpu else None,
            core_gflops=CORE_GFLOPS,
            gpu_gflops=GPU_GFLOPS if has_gpu else UNSET,
            gpu_memory_bytes=GPU_MEMORY_BYTES if has_gpu else UNSET,
        )
        # The fixed width keeps one name from being a prefix of another.
        name = f"w{next(self._numbers):05d}"
        worker = kind(self._cluster, name, abilities, self._supports, self._jobs)
        self.admit(name, "node", worker.tls_key)
        self._cluster.nodes[name] = worker
        worker.start()
        return worker

    def _inject_fault(self, replaced: Worker) -> None:
        # Older formats have no defenses against these faults, and can no longer change.
        cluster = self._cluster
        if cluster.log.format < NEWEST:
            cluster.events.call_later(REPLACEMENT_DELAY_S, self._inject_fault, replaced)
            return
        kind = FAULTY_WORKERS[cluster.plan.scenario]
        self._remove(replaced, is_orderly=True)
        has_gpu = kind is LoneGpuWorker or replaced.abilities.gpu is not None
        self.faulty = self.add_worker(has_gpu, kind)
        cluster.trace.add_event("fault", f"{self.faulty.name} is a {kind.__name__}")

    def _schedule_departure(self, worker: Worker) -> None:
        cluster = self._cluster
        if cluster.plan.stay_s is not None:
            stay_s = cluster.rng.expovariate(1 / cluster.plan.stay_s)
            cluster.events.call_later(stay_s, self._depart, worker)

    def _depart(self, worker: Worker) -> None:
        if worker.is_running:
            self._remove(worker, is_orderly=self._cluster.rng.random() < 0.5)
            self.schedule_replacement(worker)

    def schedule_replacement(self, worker: Worker) -> None:
        self._cluster.counts.events["workers_replaced"] += 1
        has_gpu = worker.abilities.gpu is not None
        self._cluster.events.call_later(
            REPLACEMENT_DELAY_S, lambda: self._schedule_departure(self.add_worker(has_gpu))
        )

    def _remove(self, worker: Worker, *, is_orderly: bool) -> None:
        name = worker.name
        self._cluster.trace.add_event("fault", f"{name} {'stops' if is_orderly else 'is killed'}")
        if is_orderly and worker.is_running and worker.row.is_node:
            self.replicate_files()
            worker.release_jobs("the node is stopping")
            worker.propose(c.LeaveCluster(node=name, boot=worker.proposer.boot, by=name))
        worker.stop()

    def upgrade(self) -> None:
        """Restart every node with the newest build, in random order."""
        cluster = self._cluster
        cluster.counts.events["upgrades"] += 1
        cluster.trace.add_event("fault", "the upgrade begins")
        self._supports = NEWEST
        for node in cluster.nodes.values():
            node.supports = NEWEST
            delay_s = cluster.rng.uniform(0, UPGRADE_DURATION_S)
            cluster.events.call_later(delay_s, self._restart, node)

    def _restart(self, node: Node) -> None:
        if node.is_running and node.row.is_node:
            node.stop()
            node.start()

    def step(self) -> None:
        """Replicate new files when due, and forget the nodes that have left."""
        cluster = self._cluster
        if cluster.now >= self._replicate_at:
            self.replicate_files()
        for node in list(cluster.nodes.values()):
            if not node.is_running and not node.row.is_node:
                del cluster.nodes[node.name]

    def _record_files(self, node: str, command: c.Command, applied: Applied) -> None:
        for event in applied.events:
            if isinstance(event, ShardRegistered):
                self.add_file(event.shard, node)
            elif isinstance(event, ModelPublished | ModelImported | ModelTransferred):
                state = self._cluster.state.models.rows[event.model].provenance.state
                self._new_files.update(dict.fromkeys(filter(None, (event.model, state)), node))
                self._replicate_at = 0.0

    def add_file(self, sha256: str, holder: str) -> None:
        self._new_files[sha256] = holder

    def replicate_files(self) -> None:
        """Copy the new files to the nodes that the placement policy selects."""
        cluster = self._cluster
        self._replicate_at = cluster.now + SHARD_REPLICATION_INTERVAL_S
        running = {node.name for node in cluster.list_running()}
        full = {
            it.name for it in cluster.list_running() if it.disk_free_bytes < 2 * it.disk_floor_bytes
        }
        placement = ReplicaPlacement.from_state(cluster.state, cluster.nodes.keys() - running, full)
        received = defaultdict[str, list[str]](list)
        for sha256, holder in self._new_files.items():
            for target in placement.choose_targets(sha256, [holder]) if holder in running else ():
                received[target].append(sha256)
        self._new_files.clear()
        for target, hashes in received.items():
            for batch in batch_hashes(hashes):
                cluster.nodes[target].propose(c.ReportFiles(node=target, has=batch))
