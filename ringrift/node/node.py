"""Puts all parts of a node together: what there is, what it is handed, in which order it starts.

Every part gets its clock, its disk, its randomness and its neighbours from here; none knows the
others.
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
from ringrift.node.api.actions import Operators
from ringrift.node.api.cache import Pictures
from ringrift.node.api.probes import probe_app, probe_routes
from ringrift.node.api.settings import settings_view
from ringrift.node.api.tokens import tokens_route
from ringrift.node.backups import Backups
from ringrift.node.controllers import Controller, build_controllers, create_lease_table
from ringrift.node.data import replication
from ringrift.node.data.history import Recorder
from ringrift.node.data.replication import Replication, Retention
from ringrift.node.data.stranded import Stranded
from ringrift.node.data.timeseries import LOOK_S, Day
from ringrift.node.health.machine import HostObserver
from ringrift.node.health.settings_check import settings_check
from ringrift.node.leader import ControllerDriver
from ringrift.node.lifecycle.bootstrap import Bootstrap
from ringrift.node.lifecycle.duplicates import DuplicateCheck
from ringrift.node.lifecycle.environment.monitor import EnvironmentMonitor
from ringrift.node.lifecycle.exit_request import ExitRequest
from ringrift.node.lifecycle.member import Membership, devices_of, node_name, slots_of_machine
from ringrift.node.lifecycle.restarts import EXIT_RESTART, EXIT_STOPPED
from ringrift.node.lifecycle.role_change import RoleChange, keep_agreed
from ringrift.node.lifecycle.shutdown import RequestTracker, step_down
from ringrift.node.local import LocalNode
from ringrift.node.net.certificates import pin_of
from ringrift.node.net.leader_api import LeaderApi
from ringrift.node.net.server import Bind, bind_loopback, bind_unix, serving
from ringrift.node.net.server import bind as bind_address
from ringrift.node.pipeline import shared
from ringrift.node.raft.proposer import Proposer
from ringrift.node.raft.voter import Voter
from ringrift.node.rating_tracker import RatingTracker
from ringrift.node.replica_runner import ReplicaRunner
from ringrift.node.runtime.clock import AwakeClock, InThreads, MonotonicClock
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
from ringrift.node.services import ClusterServices, SingleNode
from ringrift.node.state.commands import JoinMember
from ringrift.node.state.state import ClusterState
from ringrift.node.worker.forkserver import ANEW, COMMAND, Template
from ringrift.node.worker.offline import OfflineSelfplay
from ringrift.node.worker.worker import Worker, renewing
from ringrift.node.worker.workspace import Workplace, run_ids
from ringrift.wire.events import AnyEvent, EventLoopBlocked, LoopFailed
from ringrift.wire.views import EventView

log: structlog.stdlib.BoundLogger = structlog.get_logger("node")

SUBMIT_TIMEOUT_S = 10.0
"""Time to submit results, in addition to the grace period of job processes."""


class Node:
    """All parts of a node; must be made inside a trio run.

    `equip` may change where and with what it works, for a program that runs a node of its own.
    """

    def __init__(
        self, base: Bootstrap, equip: Callable[[Workplace], Workplace] = lambda place: place
    ) -> None:
        settings, clock, replica, identity = base.settings, base.clock, base.replica, base.identity
        self.base, self.replica, self.clock = base, replica, clock
        self.exit = ExitRequest()
        self.awake_clock, self.requests = AwakeClock(), RequestTracker()
        self.runner = ReplicaRunner(replica, clock, self.exit)
        self.local = LocalNode(self)

        # The cluster: what is decided, and by whom.
        self.leases = create_lease_table(settings)
        api = (
            LeaderApi(replica, self.leases, self.awake_clock)
            if isinstance(replica, Voter)
            else None
        )
        self.cluster = (
            SingleNode(base, api)
            if base.peers is None
            else ClusterServices(base, base.peers, api, self.local.build_soft_state)
        )
        proposer = Proposer(self.cluster.gateway, clock, identity.node_id, identity.boot)
        self.propose = proposer.propose
        self.backups = Backups(base, self.cluster, self.propose, self.local.find_full_disks)

        # This node: what it observes, whether it is wanted, what it computes.
        self.events: EventBus[AnyEvent] = EventBus(settings.http.event_buffer)
        self.recorded: EventBus[EventView] = EventBus(settings.http.event_buffer)
        self.recorder = Recorder(
            history=base.history,
            replica=replica,
            local=self.events,
            recorded=self.recorded,
            one_by_one=InThreads(1),
            clock=clock,
        )
        self.devices = devices_of(base.boot)
        self.host = HostObserver(
            settings=settings.node,
            data=base.paths.data,
            clock=clock,
            blocking=base.blocking,
            heed=self.devices.heed,
        )
        self.watchdog = LagWatchdog(
            MonotonicClock(),
            settings.node.lag_interval_s,
            settings.node.lag_alarm_ms,
            lambda lag_ms: self.events.publish(EventLoopBlocked(lag_ms=lag_ms)),
        )
        self.environment = EnvironmentMonitor(
            base,
            self.cluster.linked,
            lambda: not self.worker.claims(),
            partial(self.exit.request, EXIT_RESTART),
        )
        self.membership = self._membership()
        self.template = Template(base.paths.work)
        self.place = equip(self._workplace())
        self.worker = self._worker()
        self.replication = self._replication()

        # What others see of it, and what keeps it all alive.
        self.ratings = RatingTracker(
            replica=replica,
            promotion_times=lambda: self.recorder.promoted,
            clock=clock,
            blocking=base.blocking,
            interval_s=settings.node.view_interval_s,
        )
        self.pictures = Pictures(
            replica=replica,
            who=self.local.describe_process(),
            observe=self.local.observe,
            clock=clock,
            interval_s=settings.node.view_interval_s,
            ratings=self.ratings,
            tell=self.events.publish,
        )
        self.day = Day(lambda: self.pictures.status, self.recorder, clock)
        self.operators = Operators(
            state=self._state,
            propose=self.propose,
            leading=lambda: (replica.term, replica.leader_id),
            node=identity.node_id,
            invite=self.cluster.invite,
            settings=settings,
            clock=clock,
            size_of=self.local.obtain_file,
            away=self.cluster.dead,
        )
        self.supervisor = Supervisor(
            self._loops(),
            clock=self.awake_clock,
            rng=random.Random(secrets.randbits(64)),
            policy=RestartPolicy.of(settings.node),
            on_failure=lambda loop, why: self.events.publish(LoopFailed(loop=loop, reason=why)),
        )

    async def live(self, *beside: Callable[[], Awaitable[object]]) -> None:
        """Run, with what is named beside it, until the end is asked for; then hand in."""
        identity = self.base.identity
        log.info("node starts", node=identity.node_id, boot=identity.boot)
        async with trio.open_nursery() as nursery:
            for each in (self.supervisor.run, *beside):
                nursery.start_soon(each)
            await self.exit.requested.wait()
            log.info("node ends", reason=self.exit.reason)
            stranded = await self._stop_work()
            if self.exit.code == EXIT_STOPPED and not stranded:
                await self.membership.leave()
            await step_down(self.replica, self.cluster.linked(), self.clock)
            await self.requests.drain()
            nursery.cancel_scope.cancel()

    async def _stop_work(self) -> Stranded:
        """Stop all jobs. Unless the node restarts, upload sole copies and return what is left."""

        async def stop_jobs() -> None:
            with trio.move_on_after(self.base.settings.worker.stop_grace_s + SUBMIT_TIMEOUT_S):
                await self.worker.close(self.exit.reason)

        if self.exit.code == EXIT_STOPPED:
            return await self.cluster.evacuate(stop_jobs, self.propose)
        await stop_jobs()
        return Stranded()

    # What runs, in the order of a reader: durable truth, this node in it, its work, its control.

    def _loops(self) -> list[Loop]:
        node, worker = self.base.settings.node, self.base.settings.worker
        looking = [
            *routes.looking_routes(self.pictures, self.recorded, self.recorder.recent),
            routes.settings_route(lambda: settings_view(self.replica.state, self.base.settings)),
            routes.audit_route(self._state),
            routes.day_route(self.day.view),
            self.backups.status_route,
            *probe_routes(self.pictures),
        ]
        inside = [
            *looking,
            routes.acting_route(self.environment.guard(self.operators.act)),
            self.backups.request_route,
            tokens_route(self._state, self.clock),
        ]
        self.requests.track(inside)
        restart = partial(self.exit.request, EXIT_RESTART)
        ttl_s = self.leases.patience.claim_s
        leases = renewing(self.worker, self.cluster.gateway.renew, self.awake_clock, ttl_s)
        return [
            *self.runner.loops,
            *self.environment.loops(),
            Loop("history", self.recorder.run_feed),
            Loop("local-events", self.recorder.run_local),
            Loop("watchdog", self.watchdog.run, node.lag_interval_s),
            Loop("host", self.host.run, node.observe_interval_s),
            *([] if self.base.options.hidden else self._open(looking, inside)),
            *self.cluster.loops(self.propose, inside, self.runner.subscribe(), restart),
            # Before membership: where this node's vote is what is missing, nobody leads to be asked
            # for admission.
            Loop("standing", self._role_change().run, 1.0),
            # So is this: without a leader it does not wait to have joined, but plays on.
            Loop("autonomy", self._offline_selfplay().run, 1.0),
            Loop("membership", self.membership.run, 1.0),
            Loop("worker", self.worker.run, worker.claim_interval_s),
            *([Loop("template", self.template.run)] if self._copies_jobs else []),
            *self.place.evaluators(),
            Loop("leases", leases, ttl_s / 3),
            Loop("copies", self.replication.run, replication.LONGEST_PAUSE_S),
            Loop("retention", self._retention().run, node.eviction_interval_s),
            *self.backups.loops,
            *map(self._build_controller_loop, build_controllers(self.base.settings, self.leases)),
            settings_check(
                lambda: shared.effective_settings(self._state(), self.base.settings),
                self.local.is_leader,
                self.clock,
            ),
        ]

    def _open(self, looking: Sequence[Route], inside: Sequence[Route]) -> list[Loop]:
        """What answers on this machine: anybody who looks, and its operators."""
        options, settings = self.base.options, self.base.settings
        bind_http = partial(bind_loopback, settings.http.port + options.port_offset)
        bind_socket = partial(bind_unix, self.base.paths.socket)
        snapshot = routes.snapshot_route(self.replica.snapshot)
        self.requests.track([snapshot])
        return [
            Loop("ratings", self.ratings.run),
            Loop("views", self.pictures.run, settings.node.view_interval_s),
            Loop("day", self.day.run, LOOK_S),
            Loop("identity", self._duplicate_check().run),
            *self._probe_port(),
            Loop("http", self._serving(looking, bind_http)),
            Loop("operators", self._serving([*inside, snapshot], bind_socket)),
        ]

    def _probe_port(self) -> list[Loop]:
        """Return the loop that serves `/live` and `/ready` to other machines, if enabled."""
        http, offset = self.base.settings.http, self.base.options.port_offset
        if not http.probe_port:
            return []
        listen = partial(bind_address, http.probe_listen, http.probe_port + offset)
        return [Loop("probes", serving(probe_app(self.pictures), listen, http.keep_alive_s))]

    def _duplicate_check(self) -> DuplicateCheck:
        base, cluster = self.base, self.cluster
        return DuplicateCheck(
            node=base.identity.node_id,
            boot=base.boot,
            data=base.paths.data,
            state=self._state,
            heard_s=cluster.heard_s,
            witness=cluster.witness,
            clock=self.clock,
            blocking=base.blocking,
        )

    def _build_controller_loop(self, controller: Controller) -> Loop:
        driver = ControllerDriver(
            name=controller.name,
            decide=lambda: controller.decide(self.local.build_control_context()),
            propose=self.propose,
            leads=self.local.is_leader,
            wakeup=self.runner.subscribe() if controller.reactive else Wakeup(),
            clock=self.clock,
            circuits=self.base.circuits,
            interval_s=controller.interval_s,
        )
        return Loop(controller.name, driver.run, controller.interval_s)

    def _membership(self) -> Membership:
        identity, settings, peers = self.base.identity, self.base.settings, self.base.peers
        join = JoinMember(
            node=identity.node_id,
            name=node_name(settings, identity.node_id),
            life=replace(
                self.base.boot,
                data=str(self.base.paths.data.absolute()),
                port_offset=self.base.options.port_offset,
                root=UNSET if peers is None else pin_of(peers.credentials.root),
            ),
            key=self.cluster.key,
        )
        return Membership(
            join=join,
            timing=identity.timing,
            replica=self.replica,
            propose=self.propose,
            reach=self.cluster.reach,
            signs=self.cluster.signs,
            wakeup=self.runner.subscribe(),
            on_restart=self.environment.request_restart,
            on_reset=self.local.reset_circuits,
            clock=self.clock,
            has_card=lambda: bool(self.devices.left),
        )

    def _workplace(self) -> Workplace:
        return Workplace(
            node_id=self.base.identity.node_id,
            boot=self.base.identity.boot,
            directory=self.base.paths.work,
            command=self.base.settings.worker.command or (COMMAND if self._copies_jobs else ANEW),
            blobs=self.base.blobs,
            run_id=run_ids(self.base.identity.incarnation, partial(secrets.token_hex, 16)),
            publish=self.cluster.publish,
            ended=self.template.worth.set,
            devices=self.devices,
            check_environment=self.environment.check_work,
        )

    @property
    def _copies_jobs(self) -> bool:
        """Whether jobs are copies of a template: macOS cannot fork what has torch."""
        return sys.platform == "linux" and not self.base.settings.worker.command

    def _worker(self) -> Worker:
        settings = self.base.settings.worker
        return Worker(
            workplace=self.place,
            replica=self.replica,
            propose=self.propose,
            admit=self.local.check_admission,
            slots=slots_of_machine(settings),
            settings=settings,
            clock=self.clock,
            blocking=self.base.blocking,
            circuits=self.base.circuits,
            wakeup=self.runner.subscribe(),
            fetch=self.backups.fetch,
        )

    def _replication(self) -> Replication:
        return Replication(
            me=self.base.identity.node_id,
            state=self._state,
            store=self.base.blobs,
            away=self.cluster.dead,
            full=self.local.find_full_disks,
            fetch=self.backups.fetch,
            publish=self.cluster.upload,
            propose=self.propose,
            clock=self.clock,
            blocking=self.base.bulk,
            bytes_per_s=self.base.settings.peers.copy_bytes_per_s,
            wakeup=self.runner.subscribe(),
            unconfirmed=self.cluster.unconfirmed,
        )

    def _retention(self) -> Retention:
        interval_s = self.base.settings.node.eviction_interval_s
        return Retention(
            store=self.base.blobs,
            wanted=self.local.select_retained_files,
            interval_s=interval_s,
            clock=self.clock,
            blocking=self.base.bulk,
        )

    def _offline_selfplay(self) -> OfflineSelfplay:
        return OfflineSelfplay(
            workplace=self.place,
            replica=self.replica,
            admit=partial(self.local.check_admission, by_leader=False),
            slots=self.worker.slots,
            leftovers=self.worker.leftovers,
            worker=self.base.settings.worker,
            pipeline=self.base.settings.pipeline,
            clock=self.clock,
            blocking=self.base.blocking,
            circuits=self.base.circuits,
        )

    def _role_change(self) -> RoleChange:
        base, barrier = self.base, self.cluster.gateway.barrier

        async def restart(agreed: Identity) -> None:
            await base.blocking(partial(keep_agreed, base.paths, agreed))
            self.exit.request(EXIT_RESTART, "the cluster changed this node's vote or timing")
            await trio.sleep_forever()

        return RoleChange(
            identity=base.identity,
            replica=base.replica,
            barrier=barrier,
            restart=restart,
            wakeup=self.runner.subscribe(),
            clock=base.clock,
            damage=base.damage,
        )

    def _serving(self, shown: Sequence[Route], bind: Bind) -> Body:
        http = self.base.settings.http
        return serving(routes.guarded(shown, http.max_body_bytes), bind, http.keep_alive_s)

    def _state(self) -> ClusterState:
        return self.replica.state
