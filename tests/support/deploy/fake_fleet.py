"""Simulated hosts that implement the agent's operations in virtual time."""

import base64
import datetime as dt
import io
import zipfile
from collections.abc import Mapping
from contextlib import nullcontext
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path

import msgspec
from msgspec.structs import replace

from ringrift.deploy.fleet import Fleet, Runtime
from ringrift.deploy.host import HostError, UnreachableError
from ringrift.deploy.inventory import HostSpec, Inventory
from ringrift.deploy.release import Release, read_release
from ringrift.wire import certificates
from ringrift.wire.views import (
    CircuitView,
    FilesAtRiskView,
    GpuView,
    LoopView,
    MemberView,
    ReplicasView,
    StatusView,
    WorkView,
)
from tests.support import dashboard

CATCH_UP_S = 2.0
GOSSIP_DELAY_S = 5.0
READS = (
    "inspect", "explain", "read_wheel", "lock", "unlock", "check_host", "check_gpus",
    "report_fleet", "read_routes", "probe_transfers",
)  # fmt: skip
FIRST_RESULT_S = 4.0
"""The time from a worker's start until the cluster accepts its first games."""
KINDS = ("selfplay", "training", "evaluation")
EMPTY_STATUS = replace(
    dashboard.STATUS,
    **dict.fromkeys(("stages", "loops", "members", "configs", "work", "problems", "circuits"), ()),
    **dict.fromkeys(("health", "resilience", "feedback", "architectures"), None),
)


def make_wheel(
    commit: str, newest_format: int = 14, tag: str = "py3-none-any", min_format: int | None = None
) -> bytes:
    """Build a wheel. Without `min_format`, it has the layout of releases up to 0.6.0."""
    formats = {"ringrift/node/state/formats.py": f"NEWEST = {newest_format}\n"}
    if min_format is not None:
        source = f"NEWEST = {newest_format}\nMIN_WORKING_FORMAT = {min_format}\n"
        formats = {"ringrift/cluster/state/formats.py": source}
    files = {
        "ringrift/COMMIT": commit,
        "ringrift/cli/service.py": "",
        **formats,
        "ringrift-0.2.0.dist-info/WHEEL": f"Tag: {tag}\n",
        "ringrift-0.2.0.dist-info/METADATA": "Requires-Python: <3.15,>=3.11\n",
    }
    content = io.BytesIO()
    with zipfile.ZipFile(content, "w") as archive:
        for name, text in files.items():
            archive.writestr(zipfile.ZipInfo(name), text)
    return content.getvalue()


@cache
def make_release(commit: str, newest_format: int = 14) -> Release:
    return read_release(make_wheel(commit, newest_format), commit)


OLD, NEW = make_release("old"), make_release("new", 15)


@cache
def make_certificate() -> str:
    root = certificates.create_root(dt.datetime(2027, 1, 1, tzinfo=dt.UTC))
    return certificates.encode_certificates(root.certificate).decode()


class Interrupted(BaseException):
    """The operator's process was killed."""


@dataclass
class FakeHost:
    world: World
    name: str
    node_id: str = ""
    reachable: bool = True
    service: str = "missing"
    installed: dict[str, Release] = field(default_factory=dict)
    release: str | None = None
    running: str | None = None
    trial: dict | None = None
    rejected: str | None = None
    cluster: str | None = None
    role: str = "node"
    votes: bool = False
    revoked: bool = False
    expired: bool = False
    signs: bool = False
    root_key: str | None = None
    root_certificate: str | None = None
    other_files: tuple[str, ...] = ()
    settings: str | None = None
    """The installed settings. `wanted` are those in the inventory."""
    wanted: str = "good"
    stale: bool = False
    rebuilt: bool = False
    held: bool = False
    needs_linger: bool = False
    paused_until: float = 0.0
    unseen_until: float = 0.0
    """The time at which gossip reports that the node is running again."""
    mode: str = "active"
    sole_files: int = 0
    not_backed_up: int = 0
    kinds: tuple[str, ...] = KINDS
    """The kinds of jobs that it runs unless it is a voter."""
    build: str = "default"
    """The PyTorch build that the host needs."""
    builds: dict[str, str] = field(default_factory=dict)
    """The build of each installed release, if it is not the default."""
    findings: dict[str, str] = field(default_factory=dict)
    """The `obstacle` or `refusal` that `check_host` reports."""
    architecture: str = "x86_64"
    gpu: str | None = None
    defects: set[str] = field(default_factory=set)
    """The host's faults on every release. `World.defects` lists those of releases and settings."""
    lock_holder: str | None = None
    """Another command that holds the lock."""
    is_locked: bool = False
    previous: str | None = None
    last_switch: dict | None = None
    switched_at: float = -1000.0
    pid: int = 1
    started_at: float = -100.0
    stopped_at: float = -100.0
    failures: dict[str, list[HostError]] = field(default_factory=dict)
    """Errors that the next calls of an operation raise."""

    def __post_init__(self) -> None:
        self.node_id = self.node_id or self.name

    def call(self, operation: str, arguments: Mapping[str, object], timeout_s: float) -> object:
        if not self.reachable:
            raise UnreachableError("No route to host")
        if self.failures.get(operation):
            raise self.failures[operation].pop(0)
        if operation in READS:
            return getattr(self, operation)(**arguments)
        self.world.changes.append((self.name, operation))
        self.world.pass_checkpoint()
        result = getattr(self, operation)(**arguments)
        self.world.pass_checkpoint()
        return result

    def close(self) -> None:
        pass

    @property
    def responds(self) -> bool:
        return bool(self.running) and self.world.time >= self.paused_until

    @property
    def is_caught_up(self) -> bool:
        is_stuck = self.running in self.world.never_ready or self.expired
        return self.responds and self.world.time >= self.started_at + CATCH_UP_S and not is_stuck

    def stop(self, service: str = "stopped") -> None:
        self.running, self.service, self.stopped_at = None, service, self.world.time

    def has_defect(self, defect: str, release: str | None = None) -> bool:
        causes = (release or self.running, self.settings, (release or self.running, self.gpu))
        return defect in self.defects or any((it, defect) in self.world.defects for it in causes)

    def lock(self) -> str | None:
        holder = (
            "another command" if self.world.time < self.world.locked_until else self.lock_holder
        )
        self.is_locked = holder is None
        return holder

    def unlock(self) -> None:
        self.is_locked = False

    def explain(self, problem: str) -> str:
        return problem

    def inspect(self) -> dict:
        names = ("service", "release", "running", "cluster", "votes", "signs", "held", "rejected")
        is_changed = self.settings not in (None, self.wanted)
        return {name: getattr(self, name) for name in (*names, "rebuilt", "needs_linger")} | {
            "installed": list(self.installed),
            "trial": self.trial and self.trial["release"],
            "trial_change": self.trial and self.trial["change"],
            "previous": self.previous,
            "release_age_s": self.world.time - self.switched_at,
            "architecture": self.architecture,
            "lock_holder": self.lock_holder,
            "node_id": self.cluster and self.node_id,
            "root_certificate": self.root_certificate,
            "certificate": make_certificate() if self.expired else None,
            "time": 1e10,
            "has_root_key": self.root_key is not None,
            "configured": self.settings == self.wanted,
            "differences": ["change RINGRIFT_PIPELINE_CONFIGS"] if is_changed else [],
            "stale": self.stale and bool(self.running),
            "status": msgspec.to_builtins(self.world.describe(self)) if self.responds else None,
        }

    def install(self, release: str, filename: str, content: str, python: str | None) -> dict:
        self.installed[release] = read_release(base64.b64decode(content), filename)
        self.builds[release] = self.build
        self.stale |= release == self.release
        self.rebuilt |= release == self.release
        return {"build": self.build, "warning": None}

    def check_host(self, release: str, filename: str | None, torch: str | None) -> dict:
        installed = self.builds.get(release, "default") if release in self.installed else None
        return {"build": self.build, "installed": installed} | self.findings

    def check_gpus(self, release: str) -> None:
        pass

    def read_wheel(self, release: str) -> dict:
        return {"content": base64.b64encode(self.installed[release].content).decode()}

    def self_test(self, release: str, state_format: int) -> None:
        if release in self.world.fails_self_test or self.has_defect("self-test", release):
            raise HostError("SyntaxError")

    def check_answers(self, release: str) -> str | None:
        if self.has_defect("no check", release):
            return "no check"
        if self.has_defect("wrong answers", release):
            raise HostError("wrong answers")
        return None

    def simulate(self, release: str) -> None:
        if self.has_defect("never promotes", release):
            raise HostError("no model was promoted")

    def read_routes(self, routes: list[str]) -> dict:
        shards = {"body": '{"shards": [], "cursor": null}'}
        health = {"error": "status 500"} if self.has_defect("broken route") else {"body": "{}"}
        return {"/shards": shards, "/health": health}

    def probe_transfers(self, address: str | None) -> dict:
        return {"serving a file": "corrupt" if self.has_defect("corrupts files") else None}

    def enable_linger(self) -> None:
        self.needs_linger = False

    def report_fleet(self, report: dict) -> None:
        if not self.responds:
            raise HostError("the node did not respond")
        self.world.report = report

    def erase(self, keep_data: bool) -> list[str]:
        self.world.wipe(self.name)
        return list(self.other_files)

    def finalize(self) -> None:
        pass

    def select(self, release: str) -> None:
        assert release in self.installed
        self.release = release

    def create_cluster(self, timing: str) -> None:
        assert not any(host.cluster for host in self.world), "a second cluster was created"
        self.cluster, self.votes, self.signs, self.root_key = "cluster", True, True, "key"
        self.role = "voter"

    def read_root_key(self) -> str | None:
        return self.root_key

    def delete_root_key(self) -> None:
        self.root_key = None

    def join_cluster(self, token: str) -> None:
        if self.world.find_leader() is None:
            raise HostError("no leader", 1)
        self.cluster, self.role, self.votes = "cluster", token, token == "voter"
        self.expired = False

    def authorize_signer(self, root_key: str) -> None:
        assert root_key == "key" and self.votes
        self.signs = self.stale = True

    def configure(self) -> None:
        self.settings, self.stale = self.wanted, True
        self.service = "running" if self.running else "stopped"

    def restart(self) -> None:
        self.world.record_restart(self)
        if self.running:
            self.stop()
        self.paused_until = 0.0
        if {self.release, self.settings, self.builds.get(self.release)} & self.world.crashes:
            self.service = "failed"
            raise HostError("systemctl restart failed")
        self.running, self.service, self.stale = self.release, "running", False
        self.started_at = self.world.time
        self.pid += 1

    def submit_action(self, action: dict) -> dict:
        self.world.apply(action)
        return {"index": 1, "text": "", "token": action.get("role")}

    def save_snapshot(self) -> str:
        return "snapshot"

    def begin_switch(self, change: str, release: str, build: str | None, configure: bool) -> None:
        assert self.trial is None
        self.trial = {"change": change, "release": release, "previous": self.release}
        self.trial |= {"held": self.held, "settings": self.settings, "boot": self.started_at}
        self.stale = True
        self.world.pass_checkpoint()
        self.held |= build is not None
        self.select(release)
        if configure:
            self.configure()
        self.world.pass_checkpoint()
        self.restart()

    def confirm_switch(self) -> None:
        assert self.running == self.trial["release"] and not self.stale
        self.last_switch = self.trial | {"earlier": (self.previous, self.switched_at)}
        if self.trial["previous"] != self.release:
            self.previous, self.switched_at = self.trial["previous"], self.world.time
        self.trial, self.rejected, self.rebuilt = None, None, False

    def reopen_switch(self) -> None:
        self.trial = self.last_switch
        self.previous, self.switched_at = self.trial["earlier"]

    def undo_switch(self, reject: bool) -> None:
        trial = self.trial
        if trial is None:
            return
        if reject:
            self.rejected = trial["change"]
        if self.rebuilt:
            self.builds[self.release], self.rebuilt = "default", False
        self.select(trial["previous"])
        self.settings = trial["settings"]
        self.world.pass_checkpoint()
        try:
            if not self.running or self.started_at != trial["boot"]:
                self.restart()
            self.world.pass_checkpoint()
        except HostError:
            self.held, self.trial = trial["held"], None
            raise
        self.held, self.trial = trial["held"], None

    def hold_format(self, build: str) -> None:
        self.held = True

    def release_hold(self) -> None:
        self.held = False


class World:
    """Hosts with one-letter names. It records every restart that harmed the cluster."""

    def __init__(self, names: str) -> None:
        self.hosts = {name: FakeHost(self, name) for name in names}
        self.unlisted: list[FakeHost] = []
        """Members that are outside the inventory, or whose host was wiped."""
        self.time = self.locked_until = 0.0
        self.leader: str | None = None
        self.format = 14
        self.crashes, self.never_ready, self.fails_self_test = set(), set(), set()
        self.defects: set[tuple[object, str]] = set()
        """Faults, with the release, the settings or the (release, GPU) that cause them."""
        self.audit, self.report = [], None
        self.leaders: list[str] = []
        """The targets of leadership transfers."""
        self.changes: list[tuple[str, str]] = []
        self.restarts, self.outages, self.log = [], [], []
        self.checkpoints, self.interrupt_at = 0, None

    @staticmethod
    def deployed(voters: str = "abc", workers: str = "xy") -> World:
        world = World(voters + workers)
        for host in world:
            host.installed, host.release, host.running = {OLD.name: OLD}, OLD.name, OLD.name
            host.cluster, host.service, host.settings = "cluster", "running", "good"
            host.role = "voter" if host.name in voters else "node"
            host.votes, host.signs = host.name in voters, host.name in voters[:2]
        return world

    def __iter__(self):
        return iter(self.hosts.values())

    def __getitem__(self, name: str) -> FakeHost:
        return self.hosts[name]

    @property
    def runtime(self) -> Runtime:
        def run_all(tasks) -> None:
            for task in tasks:
                task()

        return Runtime(lambda: self.time, self.sleep, self.log.append, run_all)

    def open_fleet(self) -> Fleet:
        return Fleet(self.hosts, self.runtime)

    def open_hosts(self, specs, runtime: Runtime):
        return nullcontext(Fleet({spec.name: self[spec.name] for spec in specs}, runtime))

    def build_inventory(self, root_key: Path) -> Inventory:
        """Return an inventory in which the hosts before `x` are voters."""
        roles = {name: "voter" if name < "x" else "node" for name in self.hosts}
        hosts = tuple(HostSpec(name=name, address=name, role=role) for name, role in roles.items())
        return Inventory(hosts, "lan", root_key)

    def unlist(self, name: str) -> FakeHost:
        """Remove a host from the inventory. Its node keeps running."""
        self.unlisted.append(self.hosts.pop(name))
        return self.unlisted[-1]

    def wipe(self, name: str) -> None:
        """Replace a host with an empty one."""
        self[name].stop()
        self.unlisted.append(self[name])
        self.hosts[name] = FakeHost(self, name, f"{name}2")

    def apply(self, action: dict) -> None:
        if self.find_leader() is None:
            raise HostError("no leader")
        members = {host.node_id: host for host in self.members}
        member = members.get(action.get("member") or action.get("node"))
        match action["action"]:
            case "transfer":
                successor = members[action["to"]]
                self.leaders.append(successor.name)
                if successor.has_defect("crashes as leader"):
                    successor.pid += 1
                else:
                    self.leader = successor.node_id
            case "set_node_mode":
                member.mode = action["mode"]
            case "change_role":
                member.role, member.votes = action["role"], False
            case "revoke_member":
                assert not member.votes
                member.revoked = True
            case "record_action":
                self.audit.append(action["text"])

    def sleep(self, seconds: float) -> None:
        self.time += seconds

    def pass_checkpoint(self) -> None:
        self.checkpoints += 1
        if self.checkpoints == self.interrupt_at:
            raise Interrupted

    @property
    def members(self) -> list[FakeHost]:
        return [host for host in (*self, *self.unlisted) if host.cluster]

    @property
    def voters(self) -> list[FakeHost]:
        """A new voter is added to the Raft configuration once it has started."""
        return [host for host in self.members if host.votes and (host.running or host.settings)]

    def find_leader(self) -> str | None:
        voters = [host for host in self.voters if host.running or host.stopped_at > -100]
        running = [host.node_id for host in voters if host.responds]
        if 2 * len(running) <= len(voters):
            return None
        if self.leader not in running:
            self.leader = running[0]
        return self.leader

    def record_restart(self, host: FakeHost) -> None:
        self.restarts.append(host.name)
        if host.votes and host.is_caught_up and len(self.voters) >= 3:
            others = sum(voter.is_caught_up for voter in self.voters if voter is not host)
            if 2 * others <= len(self.voters) or self.find_leader() == host.node_id:
                self.outages.append(host.name)

    def describe(self, viewer: FakeHost):
        """Return a node's status, in which a stopped node still looks alive for a while."""
        leader = None if viewer.revoked else self.find_leader()
        current = [host for host in self.members if not host.revoked]
        active = [host for host in current if host.release and (host.running or host.votes)]
        if leader and not any(host.held for host in active):
            supported = min(host.installed[host.release].newest_format for host in active)
            self.format = max(self.format, supported)
        readiness = "ready" if viewer.is_caught_up else "catching_up"
        is_failing = viewer.has_defect("failing jobs") and not viewer.votes
        return replace(
            EMPTY_STATUS,
            node_id=viewer.node_id,
            uptime_s=self.time - viewer.started_at,
            pid=viewer.pid,
            loops=self._describe_loops(viewer, leader),
            configs=(
                replace(dashboard.STATUS.configs[0], mode="active", games=self._count_games()),
            ),
            work=self._describe_work(leader),
            leader_id=leader,
            voter_quorum_ok=leader is not None,
            voters=tuple(host.node_id for host in self.voters),
            nodes=tuple(map(self._describe_node, current)),
            members=tuple(map(self._describe_member, self.members)),
            circuits=(CircuitView("training:hex8_2p", "open", 1, 0, 0, "KeyError"),) * is_failing,
            readiness=readiness if leader else "no_leader",
            active_format=self.format,
            replicas=ReplicasView(9, 2, 2, 0, 0, lost=0, not_backed_up=viewer.not_backed_up),
            supported_format=viewer.installed[viewer.running].newest_format,
        )

    def _is_playing(self, host: FakeHost) -> bool:
        has_started = host.responds and self.time >= host.started_at + FIRST_RESULT_S
        return has_started and host.role != "voter" and not host.has_defect("hung jobs")

    def _count_games(self) -> int:
        is_starved = all(host.has_defect("starves together") for host in self.voters)
        return int(self.time) if any(map(self._is_playing, self.members)) and not is_starved else 0

    def _describe_work(self, leader: str | None) -> tuple[WorkView, ...]:
        leaders = (host for host in self.voters if host.node_id == leader)
        attempts = int(self.time) if any(it.has_defect("revokes claims") for it in leaders) else 1
        return tuple(
            WorkView(
                id=number,
                kind="selfplay",
                config="hex8_2p",
                state="claimed",
                priority=0,
                attempts=attempts,
                max_attempts=attempts + 1,
                node=host.node_id,
                claim=attempts,
                summary="",
                error="the lease expired" if attempts > 1 else None,
                age_s=0.0,
            )
            for number, host in enumerate(self.members)
            if self._is_playing(host)
        )

    def _describe_loops(self, host: FakeHost, leader: str | None) -> tuple[LoopView, ...]:
        works = LoopView("worker", "running", True, "running", None, None, 1, 0, 0)
        is_broken = host.node_id == leader and host.has_defect("failing controller")
        renewals = 1 + (self.time - host.started_at) * (46 if host.has_defect("spins") else 0.1)
        reason = "running" if host.node_id == leader else "not the leader"
        return (
            replace(works, figures={"shards": int(self._is_playing(host))}),
            replace(works, name="leases", runs=round(renewals)),
            replace(works, name="promotion", healthy=not is_broken, reason=reason),
        )

    def _is_alive(self, host: FakeHost) -> bool:
        if self.time < host.unseen_until:
            return False
        return bool(host.running) or self.time < host.stopped_at + GOSSIP_DELAY_S

    def _describe_node(self, host: FakeHost):
        is_drained = host.mode == "draining" and not host.sole_files
        at_risk = FilesAtRiskView(host.sole_files, (), None) if host.sole_files else None
        return replace(
            dashboard.NODE,
            id=host.node_id,
            name=host.name,
            votes=host.votes,
            signer=host.signs and not host.stale,
            alive=self._is_alive(host),
            age_s=self.time - host.started_at,
            kinds=() if host.role == "voter" else host.kinds,
            items=int(bool(host.running) and host.role != "voter" and host.mode == "active"),
            cards=(GpuView(host.gpu, None, None, None),) if host.gpu else (),
            mode="drained" if is_drained else host.mode,
            files_at_risk=at_risk,
        )

    def _describe_member(self, host: FakeHost) -> MemberView:
        supported = host.release and host.installed[host.release].newest_format
        return MemberView(
            id=host.node_id,
            name=host.name,
            role=host.role,
            machine=True,
            votes=host.votes,
            revoked=host.revoked,
            alive=self._is_alive(host),
            mode=host.mode,
            version=host.release,
            addresses=(),
            supported_format=self.format if host.held else supported,
        )


def list_outcomes(fleet: Fleet) -> str:
    """Return the first letters of the outcomes, with `!` for an unreachable host."""
    outcomes = (report.outcome for report in fleet.reports.values())
    return "".join("!" if outcome == "unreachable" else outcome[0] for outcome in outcomes)


def change_node(status: StatusView, node_id: str, **changes: object) -> StatusView:
    """Return a status in which one node's view has other values."""
    nodes = (replace(node, **changes) if node.id == node_id else node for node in status.nodes)
    return replace(status, nodes=tuple(nodes))
