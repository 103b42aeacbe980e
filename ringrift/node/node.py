"""Puts all parts of a node together: what there is, what it is handed, in which order it starts.

Every part gets its clock, its disk, its randomness and its neighbours from here; none knows the
others.
"""

import itertools
import os
import random
import secrets
import sys
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from functools import partial

import structlog
import trio
from msgspec import UNSET
from msgspec.structs import replace
from starlette.routing import Route

from ringrift import __version__
from ringrift.node.backups import Backups
from ringrift.node.data import replication
from ringrift.node.data.blobs import BlobError
from ringrift.node.data.copies import Wanted
from ringrift.node.data.day import LOOK_S, Day
from ringrift.node.data.history import Recorder
from ringrift.node.data.replication import Replication, Retention
from ringrift.node.data.stranded import Stranded
from ringrift.node.health.machine import HostObserver, soft_state
from ringrift.node.health.observed import Observed
from ringrift.node.health.settings_check import settings_check
from ringrift.node.leader import ControllerDriver
from ringrift.node.lifecycle.bootstrap import Bootstrap
from ringrift.node.lifecycle.duplicates import DuplicateCheck, has_joined
from ringrift.node.lifecycle.environment.monitor import EnvironmentMonitor
from ringrift.node.lifecycle.keeper import EXIT_REFUSED, EXIT_RESTART, EXIT_STOPPED, exit_text
from ringrift.node.lifecycle.member import Membership, devices_of, node_name, slots_of_machine
from ringrift.node.lifecycle.role_change import RoleChange, keep_agreed
from ringrift.node.lifecycle.shutdown import RequestTracker, step_down
from ringrift.node.net import routes
from ringrift.node.net.actions import Operators
from ringrift.node.net.certificates import pin_of
from ringrift.node.net.leader_api import LeaderApi
from ringrift.node.net.probes import probe_app, probe_routes
from ringrift.node.net.routes import Pictures
from ringrift.node.net.server import Bind, bind_loopback, bind_unix, serving
from ringrift.node.net.server import bind as bind_address
from ringrift.node.net.settings import settings_view
from ringrift.node.net.tokens import tokens_route
from ringrift.node.net.views import ProcessInfo
from ringrift.node.pipeline import departures, expiry, shared
from ringrift.node.pipeline.allocation import Allocation, Shares
from ringrift.node.pipeline.evaluation import choose_generators, decide, evaluate
from ringrift.node.pipeline.expiry import LeaseTable, Patience, evict
from ringrift.node.pipeline.retirement import retire
from ringrift.node.pipeline.selfplay import Populator, slots_of
from ringrift.node.pipeline.shared import agreed
from ringrift.node.pipeline.training import trigger
from ringrift.node.raft import autopilot
from ringrift.node.raft.proposer import Proposer
from ringrift.node.raft.replica import FeedBehindError
from ringrift.node.raft.voter import Voter
from ringrift.node.runtime.clock import AwakeClock, InThreads, MonotonicClock
from ringrift.node.runtime.directory import Identity
from ringrift.node.runtime.loops import (
    Body,
    LagWatchdog,
    Loop,
    Pulse,
    RestartPolicy,
    Supervisor,
    Wakeup,
)
from ringrift.node.runtime.reporting import EventBus
from ringrift.node.runtime.settings import PipelineSettings
from ringrift.node.services import ClusterServices, SingleNode
from ringrift.node.state.commands import Command, JoinMember
from ringrift.node.state.formats import KNOWN_COPIES, TOLD_CIRCUITS, TOLD_HINDRANCES, FormatError
from ringrift.node.state.state import ClusterState
from ringrift.node.worker.admission import Admission, admission, hindered
from ringrift.node.worker.jobs import needed
from ringrift.node.worker.offline import OfflineSelfplay
from ringrift.node.worker.template import ANEW, COMMAND, Template
from ringrift.node.worker.worker import Worker, renewing
from ringrift.node.worker.workplace import Workplace, run_ids
from ringrift.wire.events import AnyEvent, EventLoopBlocked, LoopFailed
from ringrift.wire.peer import SoftState
from ringrift.wire.views import EventView, Figure

log: structlog.stdlib.BoundLogger = structlog.get_logger("node")

SESSION_TTL_S = 600.0
CLOSE_SLACK_S = 10.0
"""Beyond the children's own grace, for handing in what they gave."""
REAP_GRACE_S = 60.0
"""Beyond a work item's timeout, in which its worker may end it by itself."""


@dataclass(slots=True)
class Ending:
    """Set when the process is to end, with the code and the reason."""

    code: int = EXIT_STOPPED
    reason: str = ""
    asked: trio.Event = field(default_factory=trio.Event)

    def ask(self, code: int, reason: str) -> None:
        """Ask for the end; the first to ask decides how."""
        if not self.asked.is_set():
            self.code, self.reason = code, reason
            self.asked.set()


class Node:
    """All parts of a node; must be made inside a trio run.

    `equip` may change where and with what it works, for a program that runs a node of its own.
    """

    def __init__(
        self, base: Bootstrap, equip: Callable[[Workplace], Workplace] = lambda place: place
    ) -> None:
        settings, clock, replica, identity = base.settings, base.clock, base.replica, base.identity
        self.base, self.replica, self.clock = base, replica, clock
        self.ending = Ending()
        self.awake, self.requests = AwakeClock(), RequestTracker()
        self.started_at = clock.now()
        self.applied_at: float | None = None
        self.wakeups: list[Wakeup] = []

        # The cluster: what is decided, and by whom.
        patience = Patience(
            claim_s=settings.pipeline.claim_ttl_s,
            session_s=SESSION_TTL_S,
            overrun_s=REAP_GRACE_S,
            unwanted_s=settings.pipeline.release_patience_s,
        )
        self.leases, self.allocation = LeaseTable(patience), Allocation()
        api = LeaderApi(replica, self.leases, self.awake) if isinstance(replica, Voter) else None
        self.cluster = (
            SingleNode(base, api)
            if base.peers is None
            else ClusterServices(base, base.peers, api, self._soft_state)
        )
        proposer = Proposer(self.cluster.gateway, clock, identity.node_id, identity.boot)
        self.propose = proposer.propose
        self.backups = Backups(base, self.cluster, self.propose, self._full_disks)

        # This node: what it observes, whether it is wanted, what it computes.
        self.local: EventBus[AnyEvent] = EventBus(settings.http.event_buffer)
        self.recorded: EventBus[EventView] = EventBus(settings.http.event_buffer)
        self.recorder = Recorder(
            base.history, replica, self.local, self.recorded, InThreads(1), clock
        )
        self.devices = devices_of(base.boot)
        self.host = HostObserver(
            settings.node, base.paths.data, clock, base.blocking, self.devices.heed
        )
        self.watchdog = LagWatchdog(
            MonotonicClock(),
            settings.node.lag_interval_s,
            settings.node.lag_alarm_ms,
            lambda lag_ms: self.local.publish(EventLoopBlocked(lag_ms=lag_ms)),
        )
        self.environment = EnvironmentMonitor(
            base,
            self.cluster.linked,
            lambda: not self.worker.claims(),
            partial(self.ending.ask, EXIT_RESTART),
        )
        self.membership = self._membership()
        self.template = Template(base.paths.work)
        self.place = equip(self._workplace())
        self.worker = self._worker()
        self.replication = self._replication()

        # What others see of it, and what keeps it all alive.
        self.pictures = Pictures(
            replica,
            self._process(),
            self._observe,
            clock,
            base.blocking,
            settings.node.view_interval_s,
            lambda: self.recorder.promoted,
            self.local.publish,
        )
        self.day = Day(lambda: self.pictures.status, self.recorder, clock)
        self.operators = Operators(
            self._state,
            self.propose,
            lambda: (replica.term, replica.leader_id),
            identity.node_id,
            self.cluster.invite,
            settings,
            clock,
            self._obtain_file,
            self.cluster.dead,
        )
        self.supervisor = Supervisor(
            self._loops(),
            clock=self.awake,
            rng=random.Random(secrets.randbits(64)),
            policy=RestartPolicy.of(settings.node),
            on_failure=lambda loop, why: self.local.publish(LoopFailed(loop=loop, reason=why)),
        )

    async def live(self, *beside: Callable[[], Awaitable[object]]) -> None:
        """Run, with what is named beside it, until the end is asked for; then hand in."""
        identity = self.base.identity
        log.info("node starts", node=identity.node_id, boot=identity.boot)
        async with trio.open_nursery() as nursery:
            for each in (self.supervisor.run, *beside):
                nursery.start_soon(each)
            await self.ending.asked.wait()
            log.info("node ends", reason=self.ending.reason)
            stranded = await self._stop_work()
            if self.ending.code == EXIT_STOPPED and not stranded:
                await self.membership.leave()
            await step_down(self.replica, self.cluster.linked(), self.clock)
            await self.requests.drain()
            nursery.cancel_scope.cancel()

    async def _stop_work(self) -> Stranded:
        """Stop all jobs. Unless the node restarts, upload sole copies and return what is left."""

        async def stop_jobs() -> None:
            with trio.move_on_after(self.base.settings.worker.stop_grace_s + CLOSE_SLACK_S):
                await self.worker.close(self.ending.reason)

        if self.ending.code == EXIT_STOPPED:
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
        restart = partial(self.ending.ask, EXIT_RESTART)
        ttl_s = self.leases.patience.claim_s
        leases = renewing(self.worker, self.cluster.gateway.renew, self.awake, ttl_s)
        return [
            Loop("replica", self._run_replica, 1.0, essential=True),
            Loop("feed", self._run_feed),
            *self.environment.loops(),
            Loop("history", self.recorder.run_feed),
            Loop("local-events", self.recorder.run_local),
            Loop("watchdog", self.watchdog.run, node.lag_interval_s),
            Loop("host", self.host.run, node.observe_interval_s),
            *([] if self.base.options.hidden else self._open(looking, inside)),
            *self.cluster.loops(self.propose, inside, self._wakeup(), restart),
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
            *self._controllers(),
            settings_check(
                lambda: shared.effective_settings(self._state(), self.base.settings),
                self._leads,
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
            base.identity.node_id,
            base.boot,
            base.paths.data,
            self._state,
            cluster.heard_s,
            cluster.witness,
            self.clock,
            base.blocking,
        )

    def _controllers(self) -> list[Loop]:
        """The leader's reconcilers: the state in, commands out."""
        settings, leases, clock = self.base.settings, self.leases, self.clock
        often, rarely = settings.node.control_interval_s, settings.node.eviction_interval_s
        state, dead, populator = self._state, self.cluster.dead, Populator()
        turns, member_expiry = itertools.count(), departures.MemberExpiry()

        def pipeline() -> PipelineSettings:
            return agreed(state(), settings.pipeline)

        def populate() -> Sequence[Command]:
            slots = slots_of(state(), dead())
            return populator.decide(state(), pipeline(), slots, self._shares())

        def expire_members() -> Sequence[Command]:
            timeout_s = pipeline().ephemeral_timeout_s
            return member_expiry.decide(self.replica.term, state(), dead(), timeout_s, clock.now())

        def replace_lost_champions() -> Sequence[Command]:
            commands = leases.lost_champions(self.replica.term, state(), dead(), clock.now())
            return [] if self.backups.recovery_is_pending() else commands

        def resting() -> frozenset[str]:
            """Who says that it may not train now, for want of disk or memory, or after failures."""
            said = {node: kept.state for node, kept in self.cluster.soft_states().items()}
            said[self.base.identity.node_id] = self._soft_state()
            return frozenset(
                n for n, soft in said.items() if "training" in dict(soft.hindered or ())
            )

        def ended(
            judge: Callable[[int, ClusterState, float], Sequence[Command]],
        ) -> Callable[[], Sequence[Command]]:
            return lambda: judge(self.replica.term, state(), self.awake.now())

        controllers: list[tuple[str, float, Callable[[], Sequence[Command]]]] = [
            (shared.NAME, rarely, lambda: shared.adopt(state(), settings)),
            ("populator", often, populate),
            ("training-trigger", often, lambda: trigger(state(), pipeline(), dead(), resting())),
            (
                "retirement",
                often,
                lambda: retire(state(), pipeline(), next(turns), clock.wall_ms()),
            ),
            ("evaluation", often, lambda: evaluate(state(), pipeline())),
            ("promotion", often, lambda: decide(state(), agreed(state(), settings.promotion))),
            ("generator", often, lambda: choose_generators(state(), dead())),
            ("lost-champions", rarely, replace_lost_champions),
            ("claim-expiry", often, ended(leases.ended_claims)),
            ("reaper", rarely, ended(leases.overdue_claims)),
            (
                "releaser",
                rarely,
                ended(
                    lambda term, known, now: leases.unwanted_work(
                        term, known, now, dead() | resting()
                    )
                ),
            ),
            ("session-expiry", rarely, ended(leases.ended_sessions)),
            (expiry.NAME, rarely, lambda: expiry.expired(state(), clock.wall_ms())),
            (departures.NAME, often, expire_members),
            (autopilot.NAME, rarely, lambda: autopilot.next_format(state(), dead())),
            (
                "eviction",
                rarely,
                lambda: evict(state(), pipeline().terminal_retention_s, clock.wall_ms()),
            ),
        ]
        unhurried = Wakeup()  # nobody rings it
        drivers = [
            ControllerDriver(
                name, choose, self.propose, self._leads, wakeup, clock, self.base.circuits, pause
            )
            for name, pause, choose in controllers
            for wakeup in [unhurried if name == "retirement" else self._wakeup()]
        ]
        return [Loop(driver.name, driver.run, driver.interval_s) for driver in drivers]

    # The parts that take some words to make.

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
            join,
            identity.timing,
            self.replica,
            self.propose,
            self.cluster.reach,
            self.cluster.signs,
            self._wakeup(),
            self.environment.request_restart,
            self._reset,
            self.clock,
            lambda: bool(self.devices.left),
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
            self.place,
            self.replica,
            self.propose,
            self._admit,
            slots_of_machine(settings),
            settings,
            self.clock,
            self.base.blocking,
            self.base.circuits,
            self._wakeup(),
            fetch=self.backups.fetch,
        )

    def _replication(self) -> Replication:
        return Replication(
            self.base.identity.node_id,
            self._state,
            self.base.blobs,
            self.cluster.dead,
            self._full_disks,
            self.backups.fetch,
            self.cluster.upload,
            self.propose,
            self.clock,
            self.base.bulk,
            self.base.settings.peers.copy_bytes_per_s,
            self._wakeup(),
            self.cluster.unconfirmed,
        )

    def _retention(self) -> Retention:
        interval_s = self.base.settings.node.eviction_interval_s
        return Retention(
            self.base.blobs, self._wanted_files, interval_s, self.clock, self.base.bulk
        )

    def _offline_selfplay(self) -> OfflineSelfplay:
        return OfflineSelfplay(
            self.place,
            self.replica,
            partial(self._admit, by_leader=False),
            self.worker.slots,
            self.worker.leftovers,
            self.base.settings.worker,
            self.base.settings.pipeline,
            self.clock,
            self.base.blocking,
            self.base.circuits,
        )

    def _role_change(self) -> RoleChange:
        base, barrier = self.base, self.cluster.gateway.barrier

        async def restart(agreed: Identity) -> None:
            await base.blocking(partial(keep_agreed, base.paths, agreed))
            self.ending.ask(EXIT_RESTART, "the cluster changed this node's vote or timing")
            await trio.sleep_forever()

        return RoleChange(
            base.identity, base.replica, barrier, restart, self._wakeup(), base.clock, base.damage
        )

    def _serving(self, shown: Sequence[Route], bind: Bind) -> Body:
        http = self.base.settings.http
        return serving(routes.guarded(shown, http.max_body_bytes), bind, http.keep_alive_s)

    # The replica, and who waits for it to change.

    async def _run_replica(self, pulse: Pulse) -> None:
        try:
            await self._keep_replica(pulse)
        except* FormatError as errors:
            self.ending.ask(EXIT_REFUSED, str(errors.exceptions[0]))

    async def _keep_replica(self, pulse: Pulse) -> None:
        replica = self.replica
        async with trio.open_nursery() as nursery:
            await nursery.start(replica.run)
            while True:
                figures: dict[str, Figure] = {"index": replica.applied_index, "term": replica.term}
                if not isinstance(replica, Voter):
                    pulse.ran({**figures, "behind": replica.lag}, "following the voters")
                elif replica.disk_is_full:
                    why = "the disk is full: nothing is decided here until there is room"
                    pulse.ran({**figures, "lost_messages": replica.lost_messages}, why, well=False)
                else:
                    pulse.ran({**figures, "lost_messages": replica.lost_messages}, "voting")
                await self.clock.sleep(1.0)

    async def _run_feed(self, pulse: Pulse) -> None:
        """Wake everybody who waits for the state to change."""
        pulse.ready("following the log")
        while True:
            try:
                async for applied in self.replica.feed(self.replica.applied_index):
                    self._applied(pulse, applied.index)
            except FeedBehindError:  # the state was taken from a snapshot
                self._applied(pulse, self.replica.applied_index)

    def _applied(self, pulse: Pulse, index: int) -> None:
        self.applied_at = self.clock.now()
        for wakeup in self.wakeups:
            wakeup.ring()
        pulse.ran({"index": index})

    def _wakeup(self) -> Wakeup:
        self.wakeups.append(Wakeup())
        return self.wakeups[-1]

    # What is so now.

    def _state(self) -> ClusterState:
        return self.replica.state

    def _shares(self) -> Shares:
        """The share of selfplay of each configuration."""
        own, networks = self.base.settings.pipeline, self.pictures.models
        return self.allocation.now(self._state(), own, networks, self.clock.wall_ms())

    def _leads(self) -> bool:
        return self.replica.leader_id == self.base.identity.node_id

    def _wanted_files(self) -> Wanted | None:
        """What is to stay here: nothing goes by a state that may be wrong or is not here yet."""
        state, me, node = self._state(), self.base.identity.node_id, self.base.settings.node
        if me not in state.members.rows or self.cluster.divergence or not self.replication.needed:
            return None
        # Also what is worked on here of what was retired meanwhile.
        here = [file for item in state.work.of(me) for file in needed(item)]
        spare = 0 if me in self._full_disks() else node.spare_file_bytes
        if state.charter.agreed.format < KNOWN_COPIES:
            spare = sys.maxsize  # any network may play again
        return self.replication.wanted(here, spare)

    async def _obtain_file(self, sha256: str) -> int | None:
        """Verify or fetch a file. Return its size, or None if no intact copy is available."""
        try:
            if await self.base.bulk(partial(self.base.blobs.lacking, [sha256])):
                await self.backups.fetch(sha256)
        except BlobError:
            return None
        return await self.base.blocking(partial(self.base.blobs.size_of, sha256))

    def _full_disks(self) -> set[str]:
        """The nodes whose disks are nearly as full as they may be: these are for new work only."""
        least = 2 * self.base.settings.node.disk_floor_bytes
        free = {
            node: kept.state.disk_free_bytes for node, kept in self.cluster.soft_states().items()
        }
        free[self.base.identity.node_id] = self.host.host.disk_free_bytes
        return {node for node, bytes_ in free.items() if bytes_ is not None and bytes_ < least}

    def _admit(self, *, by_leader: bool = True) -> Admission:
        """What may be done here now; whether without a leader, `OfflineSelfplay` knows."""
        if self.ending.asked.is_set():
            return Admission((), self.ending.reason, draining=True)
        if (blocker := self.environment.work_blocker) is not None:
            return Admission((), blocker, draining=True)
        settings, host = self.base.settings, self.host
        return admission(
            settings.worker.kinds,
            quarantine=self.cluster.divergence,
            active=not by_leader or self.membership.is_active,
            hands_in=self.membership.hands_in,
            tier=host.tier,
            disk_free_bytes=host.host.disk_free_bytes,
            disk_floor_bytes=settings.node.disk_floor_bytes,
        )

    def _process(self) -> ProcessInfo:
        identity, settings = self.base.identity, self.base.settings
        return ProcessInfo(
            cluster=identity.incarnation,
            node_id=identity.node_id,
            name=node_name(settings, identity.node_id),
            version=__version__,
            profile=settings.profile,
            pid=os.getpid(),
            build=self.base.boot.version,
            ephemeral=settings.node.ephemeral,
            instance_id=settings.node.instance_id or None,
            data=str(self.base.paths.data),
            port_offset=self.base.options.port_offset,
        )

    def _reset(self, circuit: str | None) -> None:
        """Try again what failed here: one thing, or all, and the loops that rest, too."""
        self.base.circuits.reset(circuit)
        if circuit is None:
            self.supervisor.retry()

    def _soft_state(self) -> SoftState:
        """How this node is now, for everybody to know."""
        slots, loops = self.worker.slots, self.supervisor.views()
        marks, lag_ms = self.replica.state.marks, self.watchdog.lag_ms
        why = hindered(self.base.settings.worker.kinds, self._admit())
        known = self.replica.state.is_known
        soft = soft_state(
            self.host.host, loops, lag_ms, slots.total, slots.busy, marks,
            why if known(TOLD_HINDRANCES) else None,
        )  # fmt: skip
        if not known(TOLD_CIRCUITS):
            return soft
        return replace(soft, circuits=self.base.circuits.counts(self.clock.now()))

    def _observe(self) -> Observed:
        now, replica, cluster, worker = self.clock.now(), self.replica, self.cluster, self.worker
        return Observed(
            me=self.base.identity.node_id,
            linked=cluster.linked(),
            standings=cluster.standings(),
            soft=cluster.soft_states(),
            now_ms=self.clock.wall_ms(),
            uptime_s=now - self.started_at,
            leader_id=replica.leader_id,
            term=replica.term,
            commit_index=replica.commit_index,
            applied_index=replica.applied_index,
            applied_age_s=None if self.applied_at is None else now - self.applied_at,
            loops=self.supervisor.views(),
            circuits=self.base.circuits.views(now),
            here=self._soft_state(),
            cards=self.devices.views(),
            progress=worker.progress(),
            past=self.recorder,
            alone=self.replication.alone,
            drained=self.replication.drained,
            hindered=hindered(self.base.settings.worker.kinds, self._admit()),
            shares=self._shares(),
            voters=replica.voters,
            heard_s=cluster.heard_s(),
            joined=has_joined(replica.state, self.base.identity.node_id, self.base.boot),
            planned_boot=self.base.options.after == exit_text(EXIT_RESTART),
            stopping=self.ending.asked.is_set(),
            diverged=bool(cluster.divergence),
        )
