"""Wire a node's components together and define their start order.

Each component receives its clock, disk, randomness and collaborators from here.
"""

import random
import secrets
import sys
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

import structlog
import trio
from msgspec import UNSET
from msgspec.structs import replace
from starlette.routing import Route

from ringrift.node.api import routes
from ringrift.node.api.actions import ActionHandler
from ringrift.node.api.cache import ViewCache
from ringrift.node.api.details import build_access_route, build_detail_routes
from ringrift.node.api.exposure import build_http_loops
from ringrift.node.api.probes import build_probe_app, build_probe_routes
from ringrift.node.api.rating_tracker import RatingTracker
from ringrift.node.api.settings import build_settings_view
from ringrift.node.api.tokens import build_tokens_route
from ringrift.node.controllers import Controller, build_controllers, create_lease_table
from ringrift.node.data import replication
from ringrift.node.data.history import Recorder
from ringrift.node.data.replication import Replication, Retention
from ringrift.node.data.stranded import StrandedData
from ringrift.node.data.timeseries import SAMPLE_INTERVAL_S, TimeSeries
from ringrift.node.health.machine import HostMonitor
from ringrift.node.health.settings_check import build_settings_check_loop
from ringrift.node.lifecycle.bootstrap import Bootstrap
from ringrift.node.lifecycle.exit_request import ExitRequest
from ringrift.node.lifecycle.format_hold import FormatHold
from ringrift.node.lifecycle.member import (
    Membership,
    add_measurements,
    detect_devices,
    detect_slots,
    node_name,
)
from ringrift.node.lifecycle.restarts import EXIT_RESTART, EXIT_STOPPED
from ringrift.node.lifecycle.role_change import RoleChange, prepare_next_boot
from ringrift.node.lifecycle.shutdown import RequestTracker, step_down
from ringrift.node.local import LocalNode
from ringrift.node.model_list import save_model_list
from ringrift.node.net.certificates import root_fingerprint
from ringrift.node.net.leader_api import LeaderApi
from ringrift.node.net.server import Bind, bind_unix, build_server_loop
from ringrift.node.net.server import bind as bind_address
from ringrift.node.pipeline import shared
from ringrift.node.raft.proposer import Proposer
from ringrift.node.raft.voter import Voter
from ringrift.node.runtime.clock import AwakeClock, MonotonicClock, ThreadRunner
from ringrift.node.runtime.directory import Identity
from ringrift.node.runtime.loops import (
    Body,
    LagWatchdog,
    Loop,
    RestartPolicy,
    Supervisor,
    Wakeup,
)
from ringrift.node.runtime.reporting import EventBus
from ringrift.node.services.alerts import Monitoring
from ringrift.node.services.backstop import SpendingBackstop
from ringrift.node.services.backups import Backups
from ringrift.node.services.builtin_models import BuiltinImporter
from ringrift.node.services.duplicates import DuplicateCheck
from ringrift.node.services.environment import EnvironmentMonitor
from ringrift.node.services.evidence import Endorser, EvidenceWriter
from ringrift.node.services.exports import ExportService
from ringrift.node.services.games import GameService
from ringrift.node.services.leader import ControllerDriver
from ringrift.node.services.logs import LogService
from ringrift.node.services.panels import PanelService
from ringrift.node.services.peers import ClusterServices, StandaloneServices
from ringrift.node.services.replica import ReplicaRunner
from ringrift.node.services.reports import NodeReports
from ringrift.node.state.commands import JoinMember
from ringrift.node.state.state import ClusterState
from ringrift.node.worker.forkserver import COMMAND, SPAWN_COMMAND, ForkServerLauncher
from ringrift.node.worker.gpu_monitor import GpuMonitor
from ringrift.node.worker.offline import OfflineSelfplay
from ringrift.node.worker.worker import Worker, make_renewal_loop
from ringrift.node.worker.workspace import Workspace, make_run_id_factory
from ringrift.wire.events import AnyEvent, EventLoopBlocked, LoopFailed
from ringrift.wire.views import EventView

log: structlog.stdlib.BoundLogger = structlog.get_logger("node")

SUBMIT_TIMEOUT_S = 10.0
"""Time allowed for submitting results after the job grace period."""


class Node:
    """The components of a node. Create it inside a trio run.

    Args:
        base: The opened data directory, identity and replica.
        customize_workspace: Lets a program that embeds a node change where and how jobs run.
    """

    def __init__(
        self,
        base: Bootstrap,
        customize_workspace: Callable[[Workspace], Workspace] = lambda workspace: workspace,
    ) -> None:
        settings, clock, replica, identity = base.settings, base.clock, base.replica, base.identity
        self.base, self.replica, self.clock = base, replica, clock
        self.exit = ExitRequest()
        self.awake_clock, self.requests = AwakeClock(), RequestTracker()
        self.runner = ReplicaRunner(replica, clock, self.exit)
        self.local = LocalNode(self)

        # Consensus and peers.
        self.leases = create_lease_table(settings)
        api = (
            LeaderApi(replica, self.leases, self.awake_clock)
            if isinstance(replica, Voter)
            else None
        )
        self.cluster = (
            StandaloneServices(base, api)
            if base.peers is None
            else ClusterServices(base, base.peers, api, self.local.build_soft_state)
        )
        proposer = Proposer(self.cluster.gateway, clock, identity.node_id, identity.boot)
        self.propose = proposer.propose
        self.backups = Backups(base, self.cluster, self.propose, self.local.find_full_disks)

        # Local monitoring, membership and work.
        self.events: EventBus[AnyEvent] = EventBus(settings.http.event_buffer)
        self.recorded_events: EventBus[EventView] = EventBus(settings.http.event_buffer)
        self.recorder = Recorder(
            history=base.history,
            replica=replica,
            local=self.events,
            recorded=self.recorded_events,
            database_thread=ThreadRunner(1),
            clock=clock,
        )
        self.devices = detect_devices(base.boot, base.settings.gpu)
        self.host = HostMonitor(
            settings=settings.node,
            data=base.paths.data,
            clock=clock,
            blocking=base.blocking,
            check_gpus=self.devices.update,
        )
        self.watchdog = LagWatchdog(
            MonotonicClock(),
            settings.node.lag_interval_s,
            settings.node.lag_alarm_ms,
            lambda lag_ms: self.events.publish(EventLoopBlocked(lag_ms=lag_ms)),
        )
        self.environment = EnvironmentMonitor(
            base,
            self.cluster.connected_peers,
            lambda: not self.worker.claims(),
            partial(self.exit.request, EXIT_RESTART),
        )
        self.panels = self._build_panel_service()
        self.format_hold = FormatHold(base.paths.format_hold, clock, base.blocking)
        self.membership = self._build_membership()
        self.fork_server = ForkServerLauncher(base.paths.work)
        self.workplace = customize_workspace(self._build_workspace())
        self.worker = self._build_worker()
        self.replication = self._build_replication()

        # Views, operator actions and supervision.
        self.ratings = RatingTracker(
            replica=replica,
            promotion_times=lambda: self.recorder.promoted,
            clock=clock,
            blocking=base.blocking,
            interval_s=settings.node.view_interval_s,
            is_leader=self.local.is_leader,
            save=None if identity.votes else partial(save_model_list, base.paths),
        )
        self.reports = NodeReports(self)
        self.views = ViewCache(
            replica=replica,
            process=self.local.describe_process(),
            observe=self.local.observe,
            clock=clock,
            interval_s=settings.node.view_interval_s,
            ratings=self.ratings,
            publish=self.events.publish,
            watch_peers=self.reports.collector.watch,
        )
        self.day = TimeSeries(lambda: self.views.status, self.recorder, clock)
        self.logs = LogService(base, self.cluster, self.recorder, self.recorded_events)
        self.games = GameService(base, self.cluster, self.views)
        self.exports = self._build_export_service()
        self.monitoring = Monitoring(base, self.cluster, self.views)
        self.actions = ActionHandler(
            state=self._state,
            propose=self.propose,
            leadership=lambda: (replica.term, replica.leader_id),
            node=identity.node_id,
            new_token=self.cluster.create_token,
            settings=settings,
            clock=clock,
            fetch_size=self.local.obtain_file,
            read_architecture=self.local.read_architecture,
            store_file=self.local.store_file,
            unreachable=self.cluster.dead_nodes,
        )
        self.supervisor = Supervisor(
            self._build_loops(),
            clock=self.awake_clock,
            rng=random.Random(secrets.randbits(64)),
            policy=RestartPolicy.from_settings(settings.node),
            on_failure=lambda loop, reason: self.events.publish(
                LoopFailed(loop=loop, reason=reason)
            ),
        )

    async def run(self, *tasks: Callable[[], Awaitable[object]]) -> None:
        """Run the node and `tasks` until an exit is requested, then shut down gracefully."""
        identity = self.base.identity
        log.info("node started", node=identity.node_id, boot=identity.boot)
        async with trio.open_nursery() as nursery:
            for task in (self.supervisor.run, *tasks):
                nursery.start_soon(task)
            await self.exit.requested.wait()
            log.info("node stopping", reason=self.exit.reason)
            stranded = await self._stop_work()
            if self.exit.code == EXIT_STOPPED and not stranded:
                await self.membership.leave()
            await step_down(self.replica, self.cluster.connected_peers(), self.clock)
            await self.requests.drain()
            nursery.cancel_scope.cancel()

    async def _stop_work(self) -> StrandedData:
        """Stop all jobs and, on a requested stop, upload files that have no other replica.

        Returns:
            The data that could not be moved to another node.
        """

        async def stop_jobs() -> None:
            with trio.move_on_after(self.base.settings.worker.stop_grace_s + SUBMIT_TIMEOUT_S):
                await self.worker.close(self.exit.reason)

        if self.exit.code == EXIT_STOPPED:
            return await self.cluster.evacuate(stop_jobs, self.propose)
        await stop_jobs()
        return StrandedData()

    def _build_loops(self) -> list[Loop]:
        node, worker = self.base.settings.node, self.base.settings.worker
        read_routes = [
            *routes.build_monitoring_routes(self.views, self.recorded_events, self.recorder.recent),
            routes.build_settings_route(
                lambda: build_settings_view(self.replica.state, self.base.settings)
            ),
            routes.build_audit_route(self._state),
            *build_detail_routes(self.views, self.cluster.queries, self.recorder.list_attempts),
            *self.day.routes,
            *self.games.routes,
            self.exports.build_shards_route(),
            *self.monitoring.routes,
            self.backups.status_route,
            *build_probe_routes(self.views),
        ]
        member_routes = [
            *read_routes,
            routes.build_actions_route(self.environment.guard(self.actions.act)),
            self.backups.request_route,
            self.reports.fleet.build_route(),
            *self.logs.routes,
            self.exports.build_files_route(),
            build_access_route(self._state, privileged=True),
            build_tokens_route(self._state, self.clock),
        ]
        self.requests.track(member_routes)
        restart = self.environment.request_restart
        ttl_s = self.leases.timeouts.claim_s
        leases = make_renewal_loop(self.worker, self.cluster.gateway.renew, self.awake_clock, ttl_s)
        return [
            *self.runner.loops,
            *self.environment.loops(),
            *self.logs.loops,
            Loop("history", self.recorder.run_feed),
            Loop("local-events", self.recorder.run_local),
            Loop("watchdog", self.watchdog.run, node.lag_interval_s),
            Loop("host", self.host.run, node.observe_interval_s),
            *(
                []
                if self.base.options.embedded
                else self._build_api_loops(read_routes, member_routes)
            ),
            *self.cluster.loops(self.propose, member_routes, self.runner.subscribe(), restart),
            # Starts before membership: if the quorum needs this node's vote, there is no leader
            # to register with until it votes.
            Loop("standing", self._build_role_change().run, 1.0),
            # Offline self-play and the backstop must also start without a leader.
            Loop("autonomy", self._build_offline_selfplay().run, 1.0),
            *self._build_backstop_loops(),
            Loop("format-hold", self.format_hold.run),
            Loop("membership", self.membership.run, 1.0),
            *([] if self.panels is None else [Loop("consensus", self.panels.run)]),
            Loop("worker", self.worker.run, worker.claim_interval_s),
            *([Loop("template", self.fork_server.run)] if self._uses_fork_server else []),
            *self.workplace.build_inference_loops(),
            *(
                [Loop("gpu-check", GpuMonitor(self.devices, self.clock).run)]
                if self.devices.names
                else []
            ),
            Loop("leases", leases, ttl_s / 3),
            Loop("copies", self.replication.run, replication.MAX_SCAN_INTERVAL_S),
            Loop("retention", self._build_retention().run, node.eviction_interval_s),
            *self._build_evidence_loops(),
            *self._build_builtin_loops(),
            *self.backups.loops,
            *map(
                self._build_controller_loop,
                build_controllers(self.base.settings, self.leases, random.SystemRandom()),
            ),
            build_settings_check_loop(
                lambda: shared.effective_settings(self._state(), self.base.settings),
                self.local.is_leader,
                self.clock,
            ),
        ]

    def _build_api_loops(
        self, read_routes: Sequence[Route], member_routes: Sequence[Route]
    ) -> list[Loop]:
        """Return the background loops that serve the read-only port and the Unix socket."""
        options, settings = self.base.options, self.base.settings
        bind_socket = partial(bind_unix, self.base.paths.socket)
        snapshot = routes.build_snapshot_route(self.replica.snapshot)
        self.requests.track([snapshot])
        access = build_access_route(self._state, privileged=False)
        return [
            Loop("ratings", self.ratings.run),
            Loop("views", self.views.run, settings.node.view_interval_s),
            *([] if self.base.peers is None else [Loop("reports", self.reports.collector.run)]),
            Loop("day", self.day.run, SAMPLE_INTERVAL_S),
            Loop("identity", self._build_duplicate_check().run),
            *self.games.loops,
            *([] if self.base.peers is None else [Loop("exports", self.exports.run)]),
            *self.monitoring.loops,
            *self._build_probe_loops(),
            *build_http_loops([*read_routes, access], settings.http, options.port_offset),
            Loop("operators", self._build_server([*member_routes, snapshot], bind_socket)),
        ]

    def _build_probe_loops(self) -> list[Loop]:
        """Return the loop that serves `/live` and `/ready` to other machines, if enabled."""
        http, offset = self.base.settings.http, self.base.options.port_offset
        if not http.probe_port:
            return []
        listen = partial(bind_address, http.probe_listen, http.probe_port + offset)
        return [
            Loop(
                "probes", build_server_loop(build_probe_app(self.views), listen, http.keep_alive_s)
            )
        ]

    def _build_backstop_loops(self) -> list[Loop]:
        """Return the loop that stops an idle or isolated ephemeral worker, if enabled."""
        backstop = SpendingBackstop(self.base.settings.worker, self.awake_clock.now())
        stop = partial(self.exit.request, EXIT_STOPPED)
        body = partial(backstop.run, self.local.describe_activity, stop, self.awake_clock)
        return [Loop("backstop", body, 1.0)] if backstop.is_enabled else []

    def _build_duplicate_check(self) -> DuplicateCheck:
        base, cluster = self.base, self.cluster
        return DuplicateCheck(
            node=base.identity.node_id,
            boot=base.boot,
            data=base.paths.data,
            state=self._state,
            heard_s=cluster.last_contact_ages,
            witness=cluster.witness,
            clock=self.clock,
            blocking=base.blocking,
        )

    def _build_evidence_loops(self) -> list[Loop]:
        """Return the loops of a voter that endorse promotions and write evidence files."""
        if not isinstance(self.replica, Voter) or self.base.options.embedded:
            return []
        writer = EvidenceWriter(
            me=self.base.identity.node_id,
            state=self._state,
            is_leader=self.local.is_leader,
            unreachable=self.cluster.dead_nodes,
            propose=self.propose,
            blobs=self.base.blobs,
            clock=self.clock,
            blocking=self.base.blocking,
        )
        loops = [Loop("evidence-files", writer.run)]
        if self.cluster.issuer is not None:
            endorser = Endorser(
                issuer=self.cluster.issuer,
                state=self._state,
                propose=self.propose,
                wakeup=self.runner.subscribe(),
                clock=self.clock,
            )
            loops.append(Loop("endorsements", endorser.run))
        return loops

    def _build_builtin_loops(self) -> list[Loop]:
        """Return the loop of a voter that starts new configurations from the built-in models."""
        if not isinstance(self.replica, Voter):
            return []
        importer = BuiltinImporter(
            state=self._state,
            is_leader=self.local.is_leader,
            profile=self.base.settings.pipeline,
            import_builtin=self.actions.import_builtin,
            clock=self.clock,
        )
        return [Loop("builtin-models", importer.run)]

    def _build_export_service(self) -> ExportService:
        return ExportService(
            me=self.base.identity.node_id,
            state=self._state,
            blobs=self.base.blobs,
            obtain=self.local.obtain_file,
            upload=self.cluster.upload,
            full_disks=self.local.find_full_disks,
            queries=self.cluster.queries,
            clock=self.clock,
            blocking=self.base.blocking,
        )

    def _build_controller_loop(self, controller: Controller) -> Loop:
        driver = ControllerDriver(
            name=controller.name,
            decide=lambda: controller.decide(self.local.build_control_context()),
            propose=self.propose,
            is_leader=self.local.is_leader,
            wakeup=self.runner.subscribe(self.local.is_leader) if controller.reactive else Wakeup(),
            clock=self.clock,
            circuits=self.base.circuits,
            interval_s=controller.interval_s,
            turn=self.views.turn,
        )
        return Loop(controller.name, driver.run, controller.interval_s)

    def _build_panel_service(self) -> PanelService | None:
        identity, peers = self.base.identity, self.base.peers
        if peers is None:
            return None
        return PanelService(
            me=identity.node_id,
            boot=identity.boot,
            key=peers.credentials.derive_signing_key(),
            state=self._state,
            propose=self.propose,
            queries=self.cluster.queries,
            unreachable=self.cluster.dead_nodes,
            publish=self.events.publish,
            wakeup=self.runner.subscribe(),
            clock=self.awake_clock,
        )

    def _build_membership(self) -> Membership:
        identity, settings, peers = self.base.identity, self.base.settings, self.base.peers
        join = JoinMember(
            node=identity.node_id,
            name=node_name(settings, identity.node_id),
            life=replace(
                self.base.boot,
                data=str(self.base.paths.data.absolute()),
                port_offset=self.base.options.port_offset,
                root=UNSET if peers is None else root_fingerprint(peers.credentials.root),
                panel_key=UNSET if self.panels is None else self.panels.key.public_key,
            ),
            key=self.cluster.key,
        )
        return Membership(
            join=join,
            timing=identity.timing,
            replica=self.replica,
            propose=self.propose,
            reach=self.cluster.reach,
            can_sign=self.cluster.can_sign,
            wakeup=self.runner.subscribe(),
            on_restart=self.environment.request_restart,
            on_reset=self.local.reset_circuits,
            clock=self.clock,
            has_gpu=lambda: bool(self.devices.available),
            measure=partial(add_measurements, devices=self.devices),
            limit_format=self.format_hold.limit_format,
        )

    def _build_workspace(self) -> Workspace:
        return Workspace(
            node_id=self.base.identity.node_id,
            boot=self.base.identity.boot,
            directory=self.base.paths.work,
            command=self.base.settings.worker.command
            or (COMMAND if self._uses_fork_server else SPAWN_COMMAND),
            blobs=self.base.blobs,
            run_id=make_run_id_factory(
                self.base.identity.incarnation, partial(secrets.token_hex, 16)
            ),
            publish=self.cluster.publish,
            on_job_exit=self.fork_server.start_requested.set,
            devices=self.devices,
            check_environment=self.environment.check_work,
        )

    @property
    def _uses_fork_server(self) -> bool:
        """Whether jobs are forked. macOS cannot fork a process that has loaded PyTorch."""
        return sys.platform == "linux" and not self.base.settings.worker.command

    def _build_worker(self) -> Worker:
        settings = self.base.settings.worker
        return Worker(
            workspace=self.workplace,
            replica=self.replica,
            propose=self.propose,
            admit=self.local.check_admission,
            slots=detect_slots(settings),
            settings=settings,
            clock=self.clock,
            blocking=self.base.blocking,
            circuits=self.base.circuits,
            wakeup=self.runner.subscribe(),
            fetch=self.backups.fetch,
            memory_emergency=lambda: self.host.memory_emergency,
            publish=self.events.publish,
            on_outcome=None if self.panels is None else self.panels.record_outcome,
        )

    def _build_replication(self) -> Replication:
        return Replication(
            me=self.base.identity.node_id,
            state=self._state,
            store=self.base.blobs,
            unreachable=self.cluster.dead_nodes,
            full=self.local.find_full_disks,
            fetch=self.backups.fetch,
            publish=self.cluster.upload,
            propose=self.propose,
            clock=self.clock,
            blocking=self.base.bulk,
            bytes_per_s=self.base.settings.peers.copy_bytes_per_s,
            wakeup=self.runner.subscribe(),
            unconfirmed=self.cluster.unconfirmed_nodes,
        )

    def _build_retention(self) -> Retention:
        interval_s = self.base.settings.node.eviction_interval_s
        return Retention(
            store=self.base.blobs,
            policy=self.local.select_retained_files,
            interval_s=interval_s,
            clock=self.clock,
            blocking=self.base.bulk,
        )

    def _build_offline_selfplay(self) -> OfflineSelfplay:
        return OfflineSelfplay(
            workspace=self.workplace,
            replica=self.replica,
            admit=partial(self.local.check_admission, by_leader=False),
            slots=self.worker.slots,
            recovery=self.worker.recovery,
            worker=self.base.settings.worker,
            pipeline=self.base.settings.pipeline,
            clock=self.clock,
            blocking=self.base.blocking,
            circuits=self.base.circuits,
        )

    def _build_role_change(self) -> RoleChange:
        base, barrier = self.base, self.cluster.gateway.barrier

        async def restart(new_identity: Identity) -> None:
            await base.blocking(partial(prepare_next_boot, base.paths, new_identity))
            self.environment.request_restart("the node's role or the timing profile changed")
            await trio.sleep_forever()

        return RoleChange(
            identity=base.identity,
            replica=base.replica,
            barrier=barrier,
            restart=restart,
            wakeup=self.runner.subscribe(),
            clock=base.clock,
            log_error=base.log_error,
        )

    def _build_server(self, served: Sequence[Route], bind: Bind) -> Body:
        http = self.base.settings.http
        return build_server_loop(
            routes.build_app(served, http.max_body_bytes), bind, http.keep_alive_s
        )

    def _state(self) -> ClusterState:
        return self.replica.state
