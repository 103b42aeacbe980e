"""Simulated hosts that implement the agent's operations in virtual time."""

import base64
import io
import zipfile
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cache

import msgspec
from msgspec.structs import replace

from ringrift.deploy.fleet import Fleet, Runtime
from ringrift.deploy.host import HostError, UnreachableError
from ringrift.deploy.release import Release, read_release
from tests.support import dashboard

CATCH_UP_S = 2.0
GOSSIP_DELAY_S = 5.0
READS = ("inspect", "explain", "read_wheel", "lock", "check_host", "check_gpus")
EMPTY_STATUS = replace(
    dashboard.STATUS,
    **dict.fromkeys(("stages", "loops", "members", "configs", "work", "problems", "circuits"), ()),
    **dict.fromkeys(("health", "resilience", "feedback", "architectures"), None),
)


def make_wheel(commit: str, newest_format: int = 14, tag: str = "py3-none-any") -> bytes:
    files = {
        "ringrift/COMMIT": commit,
        "ringrift/cli/service.py": "",
        "ringrift/node/state/formats.py": f"NEWEST = {newest_format}\n",
        "ringrift-0.2.0.dist-info/WHEEL": f"Tag: {tag}\n",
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


class Interrupted(BaseException):
    """The operator's process was killed."""


@dataclass
class FakeHost:
    world: "World"
    name: str
    reachable: bool = True
    service: str = "missing"
    installed: dict[str, Release] = field(default_factory=dict)
    release: str | None = None
    running: str | None = None
    trial: dict | None = None
    cluster: str | None = None
    votes: bool = False
    signs: bool = False
    root_key: str | None = None
    configured: bool = False
    stale: bool = False
    held: bool = False
    build: str = "default"
    """The PyTorch build that the host needs."""
    builds: dict[str, str] = field(default_factory=dict)
    """The build of each installed release, if it is not the default."""
    findings: dict[str, str] = field(default_factory=dict)
    """The `obstacle` or `refusal` that `check_host` reports."""
    started_at: float = -100.0
    stopped_at: float = -100.0
    failures: dict[str, list[HostError]] = field(default_factory=dict)
    """Errors that the next calls of an operation raise."""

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
    def is_caught_up(self) -> bool:
        is_stuck = self.running in self.world.never_ready
        return (
            bool(self.running) and self.world.time >= self.started_at + CATCH_UP_S and not is_stuck
        )

    def stop(self, service: str = "stopped") -> None:
        self.running, self.service, self.stopped_at = None, service, self.world.time

    def lock(self) -> bool:
        return self.world.time >= self.world.locked_until

    def explain(self, problem: str) -> str:
        return problem

    def inspect(self) -> dict:
        names = ("service", "release", "running", "cluster", "votes", "signs", "configured", "held")
        return {name: getattr(self, name) for name in names} | {
            "installed": list(self.installed),
            "trial": self.trial and self.trial["release"],
            "node_id": self.cluster and self.name,
            "has_root_key": self.root_key is not None,
            "stale": self.stale and bool(self.running),
            "status": self.running and msgspec.to_builtins(self.world.describe(self)),
        }

    def install(self, release: str, filename: str, content: str, python: str | None) -> dict:
        self.installed[release] = read_release(base64.b64decode(content), filename)
        self.builds[release] = self.build
        self.stale |= release == self.release
        return {"build": self.build, "warning": None}

    def check_host(self, release: str, filename: str | None, torch: str | None) -> dict:
        installed = self.builds.get(release, "default") if release in self.installed else None
        return {"build": self.build, "installed": installed} | self.findings

    def check_gpus(self, release: str) -> None:
        pass

    def read_wheel(self, release: str) -> dict:
        return {"content": base64.b64encode(self.installed[release].content).decode()}

    def self_test(self, release: str, state_format: int) -> None:
        if release in self.world.fails_self_test:
            raise HostError("SyntaxError")

    def select(self, release: str) -> None:
        assert release in self.installed
        self.release = release

    def create_cluster(self, timing: str) -> None:
        assert not any(host.cluster for host in self.world), "a second cluster was created"
        self.cluster, self.votes, self.signs, self.root_key = "cluster", True, True, "key"

    def read_root_key(self) -> str | None:
        return self.root_key

    def delete_root_key(self) -> None:
        self.root_key = None

    def join_cluster(self, token: str) -> None:
        if self.world.find_leader() is None:
            raise HostError("no leader", 1)
        self.cluster, self.votes = "cluster", token == "voter"

    def authorize_signer(self, root_key: str) -> None:
        assert root_key == "key" and self.votes
        self.signs = self.stale = True

    def configure(self) -> None:
        self.configured = self.stale = True
        self.service = "running" if self.running else "stopped"

    def restart(self) -> None:
        self.world.record_restart(self)
        if self.running:
            self.stop()
        if self.release in self.world.crashes:
            self.service = "failed"
            raise HostError("systemctl restart failed")
        self.running, self.service, self.stale = self.release, "running", False
        self.started_at = self.world.time

    def submit_action(self, action: dict) -> dict:
        if action["action"] == "transfer":
            self.world.leader = action["to"]
        return {"index": 1, "text": "", "token": action.get("role")}

    def save_snapshot(self) -> str:
        return "snapshot"

    def begin_switch(self, release: str, build: str) -> None:
        assert self.trial is None
        self.trial = {"release": release, "previous": self.release, "held": self.held}
        self.world.pass_checkpoint()
        self.held = True
        self.select(release)
        self.world.pass_checkpoint()
        self.restart()

    def confirm_switch(self) -> None:
        assert self.running == self.trial["release"]
        self.trial = None

    def undo_switch(self) -> None:
        self.select(self.trial["previous"])
        self.world.pass_checkpoint()
        if self.running != self.release:
            self.restart()
        self.world.pass_checkpoint()
        self.held, self.trial = self.trial["held"], None

    def hold_format(self, build: str) -> None:
        self.held = True

    def release_hold(self) -> None:
        self.held = False


class World:
    """Hosts with one-letter names. It records every restart that harmed the cluster."""

    def __init__(self, names: str) -> None:
        self.hosts = {name: FakeHost(self, name) for name in names}
        self.time = self.locked_until = 0.0
        self.leader: str | None = None
        self.format = 14
        self.crashes, self.never_ready, self.fails_self_test = set(), set(), set()
        self.changes: list[tuple[str, str]] = []
        self.restarts, self.outages, self.log = [], [], []
        self.checkpoints, self.interrupt_at = 0, None

    @staticmethod
    def deployed(voters: str = "abc", workers: str = "xy") -> "World":
        world = World(voters + workers)
        for host in world:
            host.installed, host.release, host.running = {OLD.name: OLD}, OLD.name, OLD.name
            host.cluster, host.service, host.configured = "cluster", "running", True
            host.votes, host.signs = host.name in voters, host.name in voters[:2]
        return world

    def __iter__(self):
        return iter(self.hosts.values())

    def __getitem__(self, name: str) -> FakeHost:
        return self.hosts[name]

    def open_fleet(self) -> Fleet:
        def run_all(tasks) -> None:
            for task in tasks:
                task()

        return Fleet(self.hosts, Runtime(lambda: self.time, self.sleep, self.log.append, run_all))

    def sleep(self, seconds: float) -> None:
        self.time += seconds

    def pass_checkpoint(self) -> None:
        self.checkpoints += 1
        if self.checkpoints == self.interrupt_at:
            raise Interrupted

    @property
    def voters(self) -> list[FakeHost]:
        """A new voter is added to the Raft configuration once it has started."""
        return [host for host in self if host.votes and (host.running or host.configured)]

    def find_leader(self) -> str | None:
        voters = [host for host in self.voters if host.running or host.stopped_at > -100]
        running = [host.name for host in voters if host.running]
        if 2 * len(running) <= len(voters):
            return None
        if self.leader not in running:
            self.leader = running[0]
        return self.leader

    def record_restart(self, host: FakeHost) -> None:
        self.restarts.append(host.name)
        if host.votes and host.is_caught_up and len(self.voters) >= 3:
            others = sum(voter.is_caught_up for voter in self.voters if voter is not host)
            if 2 * others <= len(self.voters) or self.find_leader() == host.name:
                self.outages.append(host.name)

    def describe(self, viewer: FakeHost):
        """Return a node's status, in which a stopped node still looks alive for a while."""
        leader, members = self.find_leader(), [host for host in self if host.cluster]
        active = [host for host in members if host.release and (host.running or host.votes)]
        if leader and not any(host.held for host in active):
            supported = min(host.installed[host.release].newest_format for host in active)
            self.format = max(self.format, supported)
        nodes = (
            replace(
                dashboard.NODE,
                id=host.name,
                name=host.name,
                votes=host.votes,
                signer=host.signs and not host.stale,
                alive=bool(host.running) or self.time < host.stopped_at + GOSSIP_DELAY_S,
                age_s=self.time - host.started_at,
            )
            for host in members
        )
        readiness = "ready" if viewer.is_caught_up else "catching_up"
        return replace(
            EMPTY_STATUS,
            node_id=viewer.name,
            uptime_s=self.time - viewer.started_at,
            leader_id=leader,
            voter_quorum_ok=leader is not None,
            voters=tuple(host.name for host in self.voters),
            nodes=tuple(nodes),
            readiness=readiness if leader else "no_leader",
            active_format=self.format,
            supported_format=viewer.installed[viewer.running].newest_format,
        )


def list_outcomes(fleet: Fleet) -> str:
    """Return the first letters of the outcomes, with `!` for an unreachable host."""
    outcomes = (report.outcome for report in fleet.reports.values())
    return "".join("!" if outcome == "unreachable" else outcome[0] for outcome in outcomes)
