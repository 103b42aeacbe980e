"""Run jobs: the work that this node claims, and offline self-play while there is no leader."""

import dataclasses
import secrets
import sys
from collections.abc import Callable
from functools import partial

from msgspec.structs import replace

from ringrift import __version__
from ringrift.cluster.pipeline.training.recipe import build_recipe
from ringrift.cluster.state.work import Item
from ringrift.node.context import NodeContext
from ringrift.node.health.codes import BlockCode, BlockReason
from ringrift.node.health.observed import Observation
from ringrift.node.lifecycle.member import detect_slots
from ringrift.node.runtime.activity import IDLE_INTERVAL_S
from ringrift.node.runtime.loops import Loop
from ringrift.node.service import Service
from ringrift.node.services.backups import Backups
from ringrift.node.services.environment import EnvironmentMonitor
from ringrift.node.services.membership import MembershipService
from ringrift.node.services.panels import PanelService
from ringrift.node.services.transfers import Transfers
from ringrift.node.worker.admission import Admission, decide_admission, find_blocked_kinds
from ringrift.node.worker.check_monitor import CheckMonitor
from ringrift.node.worker.forkserver import COMMAND, SPAWN_COMMAND, ForkServerLauncher
from ringrift.node.worker.gpu_monitor import GpuMonitor
from ringrift.node.worker.inference_server import InferenceServerLauncher
from ringrift.node.worker.offline import OfflineSelfplay
from ringrift.node.worker.worker import Worker, make_renewal_loop
from ringrift.node.worker.workspace import Workspace, make_run_id_factory
from ringrift.wire.job import Recipe
from ringrift.wire.peer import MAX_REASON_CHARS, SoftState
from ringrift.wire.reports import NodeReport


class WorkService(Service):
    """The worker, its helper processes and its leases."""

    def __init__(
        self,
        node: NodeContext,
        environment: EnvironmentMonitor,
        membership: MembershipService,
        panels: PanelService | None,
        transfers: Transfers,
        backups: Backups,
        customize_workspace: Callable[[Workspace], Workspace],
    ) -> None:
        self._node = node
        self._environment = environment
        self._membership = membership.membership
        settings = node.settings.worker
        # macOS cannot fork a process that has loaded PyTorch.
        is_forked = sys.platform == "linux" and not settings.command
        fork_server = ForkServerLauncher(node.paths.work)
        if node.options.embedded and settings.kinds:
            fork_server.start_requested.set()  # A run's CPU budget begins with its first game.

        def describe_recipe(item: Item) -> Recipe | None:
            return build_recipe(node.state(), node.settings, item, __version__)

        def on_job_exit() -> None:
            fork_server.start_requested.set()
            self._checks.record_work()

        self.workspace = customize_workspace(
            Workspace(
                node_id=node.me,
                boot=node.identity.boot,
                directory=node.paths.work,
                command=settings.command or (COMMAND if is_forked else SPAWN_COMMAND),
                blobs=node.blobs,
                run_id=make_run_id_factory(
                    node.identity.incarnation, partial(secrets.token_hex, 16)
                ),
                publish=transfers.publish,
                describe_recipe=describe_recipe,
                on_job_exit=on_job_exit,
                devices=node.devices,
                check_environment=environment.check_work,
                disk_floor_bytes=node.settings.node.disk_floor_bytes,
            )
        )
        self.worker = Worker(
            workspace=self.workspace,
            replica=node.replica,
            propose=node.propose,
            admit=self.check_admission,
            slots=detect_slots(settings),
            settings=settings,
            clock=node.clock,
            blocking=node.blocking,
            circuits=node.circuits,
            wakeup=node.activity.watch(),
            fetch=backups.fetch,
            memory_emergency=lambda: node.host.memory_emergency,
            publish=node.events.publish,
            on_outcome=None if panels is None else panels.record_outcome,
        )
        self._checks = CheckMonitor(
            self.workspace,
            node.replica,
            node.propose,
            settings,
            self.worker.slots,
            self.worker.recovery,
            node.clock,
            node.blocking,
            node.activity.create_timer(),
        )
        loops = [
            Loop(
                "worker",
                "job runner",
                self.worker.run,
                max(settings.claim_interval_s, IDLE_INTERVAL_S),
            )
        ]
        if settings.kinds:
            loops.append(Loop("answer-check", "known-answer check", self._checks.run))
        if is_forked:
            loops.append(Loop("template", "fork server", fork_server.run))
        # The loops are named by index, because some GPU UUIDs are too long for gossip.
        for number, gpu in enumerate(node.devices.names):
            server = InferenceServerLauncher(node.paths.work, gpu, devices=node.devices)
            loops.append(Loop(f"evaluator-{number}", f"inference server {number}", server.run))
        if node.devices.names:
            accepts_mismatch = settings.wrong_answers == "warn"
            monitor = GpuMonitor(node.devices, node.clock, accepts_mismatch=accepts_mismatch)
            loops.append(Loop("gpu-check", "GPU check", monitor.run))
        ttl_s = node.leases.timeouts.claim_s
        renew = make_renewal_loop(self.worker, node.leader.renew, node.awake_clock, ttl_s)
        super().__init__([*loops, Loop("leases", "lease renewal", renew, ttl_s / 3)])

    def check_admission(self, *, by_leader: bool = True) -> Admission:
        """Return the work that may run now. Offline self-play passes `by_leader=False`."""
        node = self._node
        if node.exit.requested.is_set():
            return Admission((), node.exit.reason, draining=True)
        if (blocker := self._environment.work_blocker) is not None:
            return Admission((), blocker, draining=True)
        if self._checks.wrong_answer is not None:
            return Admission((), "it failed the known-answer check", draining=True)
        if node.devices.awaits_self_test:
            return Admission((), BlockReason(BlockCode.SELF_TEST, "testing the GPUs").encode())
        return decide_admission(
            node.settings.worker.kinds,
            quarantine=node.divergence.reason,
            active=not by_leader or self._membership.is_active,
            stop_jobs=self._membership.must_stop_jobs,
            tier=node.host.tier,
            disk_free_bytes=node.host.host.disk_free_bytes,
            disk_floor_bytes=node.settings.node.disk_floor_bytes,
            disk_use=node.host.disk_use,
        )

    def add_to_status(self, observed: Observation) -> Observation:
        return dataclasses.replace(observed, progress=self.worker.progress())

    def add_to_report(self, report: NodeReport) -> NodeReport:
        return replace(report, slots_busy=self.worker.slots.busy)

    def add_to_gossip(self, soft: SoftState) -> SoftState:
        features = self._node.state().shared_features
        soft = replace(soft, slots=self.worker.slots.total, slots_busy=self.worker.slots.busy)
        if features.gossiped_blockers:
            blocked = find_blocked_kinds(self._node.settings.worker.kinds, self.check_admission())
            reasons = tuple((kind, reason[:MAX_REASON_CHARS]) for kind, reason in blocked.items())
            soft = replace(soft, hindered=reasons)
        if features.skipped_configs:
            skipped = self.worker.list_skipped_work()
            configs = tuple(config for kind, config in skipped if kind == "selfplay")
            soft = replace(soft, skipped_configs=configs)
        return soft


class OfflineService(Service):
    """Runs self-play in the worker's slots while the node has no leader."""

    def __init__(self, node: NodeContext, work: WorkService) -> None:
        offline = OfflineSelfplay(
            workspace=work.workspace,
            replica=node.replica,
            admit=partial(work.check_admission, by_leader=False),
            slots=work.worker.slots,
            recovery=work.worker.recovery,
            worker=node.settings.worker,
            pipeline=node.settings.pipeline,
            clock=node.clock,
            blocking=node.blocking,
            circuits=node.circuits,
            timer=node.activity.create_timer(),
        )
        super().__init__([Loop("autonomy", "offline self-play", offline.run, IDLE_INTERVAL_S)])
