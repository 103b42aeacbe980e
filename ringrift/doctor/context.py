"""Observations that several checks share. Each is made at most once, when it is first needed."""

import os
import shlex
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

import httpx
import msgspec
import psutil

from ringrift.base.bounded import MIB, read_bounded
from ringrift.base.caches import CacheError, build_cache_environment
from ringrift.base.limits import PSUTIL_ERRORS
from ringrift.client import Client, ClientError, NotRunningError, Remote
from ringrift.doctor.check import (
    Finding,
    Installation,
    OnStage,
    PrerequisiteError,
    not_applicable,
    once,
    skipped,
)
from ringrift.doctor.engine import COMPILING_CHECKS, EngineReport, probe_engine
from ringrift.settings.directory import NodePaths
from ringrift.settings.location.contents import holds_user_credentials, is_member, is_unserved
from ringrift.settings.location.join_addresses import load_join_addresses
from ringrift.settings.location.paths import PathError
from ringrift.settings.profile import load_settings
from ringrift.settings.schema import Settings, SettingsError
from ringrift.wire.decoding import json_decoder
from ringrift.wire.fixes import COMMANDS_WITH_PORTS
from ringrift.wire.join import Place
from ringrift.wire.views import LoopView, NodeView, SettingView, StatusView

NOT_RUNNING = "no node is running"
NO_CLUSTER = "this machine is not a cluster member"
STANDALONE = "the node is standalone"


@dataclass(frozen=True, slots=True)
class NodeReport:
    """A node's responses.

    Attributes:
        status: The node's status.
        received_at: The local Unix time at which the status arrived.
        settings: The cluster settings, or None if the node did not return them.
    """

    status: StatusView
    received_at: float
    settings: tuple[SettingView, ...] | None


class Context:
    """The installation to check, and what is known about it. Safe to share between threads.

    Methods named `require_*` raise `PrerequisiteError`, which ends the calling check.

    Attributes:
        fetch_report: Returns the node's responses. Raises `ClientError`.
        load_settings: Returns the profile with this process's variables. Raises `SettingsError`.
        probe_engine: Returns the state of the kernels. Raises `ScriptError` or `CacheError`.
        checks: The function that returns each selected check's finding, by check ID.
        on_stage: Reports a finished stage of a long check.
    """

    def __init__(self, installation: Installation, on_stage: OnStage = lambda _: None) -> None:
        self.on_stage = on_stage
        self.profile = installation.profile
        self.data = installation.data
        self.url = installation.url
        self.paths = NodePaths(self.data)
        self.fetch_report = once(self._fetch_report)
        self.load_settings = once(partial(load_settings, self.profile, os.environ))
        self.probe_engine = once(partial(probe_engine, self.data))
        self.checks: dict[str, Callable[[], Finding]] = {}
        self._port_offset = installation.port_offset

    def probe_engine_last(self) -> EngineReport:
        """Like `probe_engine`, but count the kernels that the other selected checks compile."""
        report = self.probe_engine()
        others = [self.checks[name] for name in COMPILING_CHECKS if name in self.checks]
        for check in others:
            check()
        is_outdated = others and report.missing and not report.damaged
        return probe_engine(self.data) if is_outdated else report

    def _fetch_report(self) -> NodeReport:
        if self.url is None and is_unserved(self.paths.socket):
            raise NotRunningError(NOT_RUNNING)
        with Client(self.url or self.paths.socket) as client:
            status = client.status()
            received_at = time.time()
            settings = None
            with suppress(ClientError):
                settings = client.settings().settings
        return NodeReport(status, received_at, settings)

    @property
    def status(self) -> StatusView | None:
        """The node's status, or None if it did not return one."""
        try:
            return self.fetch_report().status
        except ClientError:
            return None

    @property
    def port_offset(self) -> int:
        """The `--port-offset` option or, by default, the running node's offset."""
        if self._port_offset:
            return self._port_offset
        if (status := self.status) is not None:
            return status.port_offset or 0
        # A hung or starting node still has its command line.
        with suppress(ValueError, IndexError, *PSUTIL_ERRORS):
            command = psutil.Process(int(read_bounded(self.paths.lock, MIB))).cmdline()
            if str(self.data) in command:
                return int(command[command.index("--port-offset") + 1])
        return 0

    @property
    def holds_user_credentials(self) -> bool:
        """Whether the data directory belongs to an operator or viewer."""
        return holds_user_credentials(self.paths)

    @property
    def in_cluster(self) -> bool:
        """Whether the node or the local credentials belong to a cluster that others can join."""
        if isinstance(self.url, str):
            return find_loop(self.require_status(), "peers") is not None
        return self.url is not None or is_member(self.paths) or self.holds_user_credentials

    @property
    def is_standalone(self) -> bool:
        """Whether a node exists that has no peer port."""
        return not self.in_cluster and (bool(self.url) or os.access(self.paths.identity, os.F_OK))

    def require_cluster(self) -> None:
        if not self.in_cluster:
            reason = STANDALONE if self.is_standalone else NO_CLUSTER
            raise PrerequisiteError(not_applicable(reason))

    def require_status(self) -> StatusView:
        """Return the node's status. The health check reports why a request failed."""
        try:
            return self.fetch_report().status
        except ClientError as error:
            if self.is_stopped(error):
                raise PrerequisiteError(not_applicable(NOT_RUNNING)) from error
            raise PrerequisiteError(skipped("the node returned no status")) from error

    def is_stopped(self, error: ClientError) -> bool:
        """Return whether a request failed because no local node is listening."""
        is_hung = isinstance(error.__cause__, httpx.TimeoutException)
        return self.url is None and isinstance(error, NotRunningError) and not is_hung

    def require_settings(self) -> Settings:
        """Return the local settings. The profile check reports why they are invalid."""
        try:
            return self.load_settings()
        except SettingsError as error:
            raise PrerequisiteError(not_applicable("the profile is invalid")) from error

    def require_job_variables(self) -> dict[str, str]:
        """Return the variables that give a job process the node's kernel cache."""
        try:
            environment = build_cache_environment(os.environ, self.paths.cache)
        except CacheError as error:
            raise PrerequisiteError(skipped("no cache directory is writable")) from error
        return {name: it for name, it in environment.items() if os.environ.get(name) != it}

    def list_voter_addresses(self) -> dict[str, tuple[str, ...]]:
        """Return the HOST:PORT addresses of the voters to connect to, by node ID.

        Until the node has received the cluster state, return the saved addresses.
        """
        if (status := self.status) is not None and (self.url or status.members):
            return {
                member.id: member.addresses
                for member in status.members
                if member.votes and member.addresses and (self.url or member.id != status.node_id)
            }
        try:
            content = read_bounded(self.paths.seeds, MIB)
            seeds = json_decoder(dict[str, tuple[Place, ...]]).decode(content)
        except FileNotFoundError:
            return {}
        except (OSError, msgspec.DecodeError, UnicodeDecodeError) as error:
            fix = 'restore the file from a backup, or write {"VOTER": [["HOST", PORT]]} into it'
            finding = Finding("failed", f"cannot read {self.paths.seeds}", str(error), fix)
            raise PrerequisiteError(finding) from error
        me = None if status is None else status.node_id
        return {voter: tuple(map(str, at)) for voter, at in seeds.items() if at and voter != me}

    def list_join_addresses(self) -> tuple[str, ...]:
        """Return the HOST:PORT addresses that `ringrift join` saved. Any voter may be at one."""
        try:
            return tuple(map(str, load_join_addresses(self.paths)))
        except (OSError, PathError) as error:
            fix = "delete the file, and run `ringrift join TOKEN --at HOST`"
            finding = Finding("failed", f"cannot read {self.paths.join_addresses}", str(error), fix)
            raise PrerequisiteError(finding) from error

    def cannot_connect(self) -> bool:
        """Wait for the proxy and credentials checks, and return whether either failed."""
        checks = (self.checks.get(check) for check in ("proxy", "credentials"))
        return any(check is not None and check().state == "failed" for check in checks)

    def format_command(self, *arguments: str) -> str:
        """Format a ringrift command that addresses the same node."""
        target = [] if self.url is None else ["--url", str(self.url)]
        if self.url is None or isinstance(self.url, Remote):
            target += ["--data", str(self.data)]
        if self._port_offset and arguments[0] in COMMANDS_WITH_PORTS:
            target += ["--port-offset", str(self._port_offset)]
        return shlex.join(["ringrift", *arguments, *target])


def find_loop(status: StatusView, name: str) -> LoopView | None:
    """Return one of the background loops of the node that sent `status`."""
    return next((loop for loop in status.loops if loop.name == name), None)


def list_live_nodes(status: StatusView) -> list[NodeView]:
    """Return the node that sent `status` and the nodes that it knows to be alive."""
    return [
        node
        for node in status.nodes
        if node.id == status.node_id or (node.alive and not node.silent)
    ]
