"""A healthy three-voter cluster, as the doctor observes it, that tests break in one place.

The files, certificates and sockets are real. The nodes are small HTTP servers on loopback, and the
expensive subprocess probes return fixed results unless a test enables them.
"""

import datetime as dt
import json
import os
import shutil
import socket
import socketserver
import ssl
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from functools import partial
from http.server import BaseHTTPRequestHandler
from importlib import metadata
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import httpx
import msgspec
import pytest
from msgspec.structs import replace

from ringrift.build import build_id
from ringrift.client import Remote
from ringrift.cluster.state.formats import NEWEST
from ringrift.deploy import service
from ringrift.deploy.service_spec import Scope, ServiceSpec, get_own_account
from ringrift.doctor import check, context, engine, machine, ports
from ringrift.doctor.runner import CheckResult, build_checks, resolve_installation, run_checks
from ringrift.node.membership import tailscale
from ringrift.node.net import credentials
from ringrift.node.worker import answer_check
from ringrift.settings.directory import Identity, NodePaths, write_identity
from ringrift.wire import certificates, views
from ringrift.wire.views import FixStep
from tests.support.ports import free_offset
from tests.support.systemd import FakeSystemd

NAMES = ("anvil", "bellows", "crucible")
DAY_S = 86_400.0
TORCH_RESULT = {"version": "2.13.0+cpu", "device": "cpu", "cuda": None, "error": 1e-6}
ENGINE_REPORT = engine.EngineReport("/cache", 12, (), (), engine.Replay(9, 106, 0, (), 0.3))
PROFILE = '[peers]\nlisten = "127.0.0.1"\n[discovery]\ninterfaces = ["127.0.0.1"]\n'
SENTINEL = views.SentinelView(
    node_pid=77,
    node_alive=True,
    node_answers=True,
    restarts=1,
    last_exit="killed",
    last_restart_age_s=4000.0,
    resilience_score=0.92,
    resilience_level="HEALTHY",
    components={},
    formula="",
    memory_pressure_tier="NORMAL",
    memory_percent=41.0,
)


def build_view(kind: type[Any], **fields: object) -> Any:
    """Build a view whose other required fields are unknown."""
    required = kind.__struct_fields__[: len(kind.__struct_fields__) - len(kind.__struct_defaults__)]
    return kind(**(dict.fromkeys(required) | fields))


def build_loop(name: str, **fields: object) -> views.LoopView:
    counts = {"runs": 1, "failures": 0, "restarts": 0}
    defaults = {"state": "running", "healthy": True, "reason": ""} | counts
    return build_view(views.LoopView, name=name, **(defaults | fields))


def build_node(name: str, **fields: object) -> views.NodeView:
    defaults = {
        "votes": True,
        "items": 0,
        "mode": "active",
        "restart_generation": 0,
        "alive": True,
        "age_s": 7200.0,
        "version": build_id(),
        "kinds": ("selfplay", "training", "evaluation"),
        "inbound": True,
        "clock_offset_s": 0.0,
        "certificate_expires_s": 20 * DAY_S,
        "signer": name != "crucible",
    }
    return build_view(views.NodeView, id=f"{name}-1", name=name, **(defaults | fields))


def build_status(peer_ports: dict[str, int]) -> views.StatusView:
    members = tuple(
        build_view(
            views.MemberView,
            id=f"{name}-1",
            name=name,
            role="voter",
            machine=True,
            votes=True,
            revoked=False,
            mode="active",
            addresses=(f"127.0.0.1:{port}",),
            supported_format=NEWEST,
        )
        for name, port in peer_ports.items()
    )
    reachable = {"status": "reachable", "dial_back": "reachable", "dial_back_failures": 0}
    counts = dict.fromkeys(("shards", "full_rows", "generation", "games_since_training"), 1)
    return build_view(
        views.StatusView,
        at=time.time(),
        cluster="0" * 32,
        node_id="anvil-1",
        name="anvil",
        version=build_id().partition("+")[0],
        build=build_id(),
        profile="test",
        pid=41207,
        uptime_s=7200.0,
        leader_id="anvil-1",
        term=1,
        voter_quorum_ok=True,
        voters=tuple(member.id for member in members),
        alive_peers=2,
        commit_index=9,
        applied_index=9,
        state_digest="9:0",
        healthy=True,
        reason="",
        stages=(),
        loops=(
            build_loop("peers"),
            build_loop("mdns", figures={"nodes": 2}),
            build_loop("reachability", figures=reachable),
        ),
        members=members,
        nodes=tuple(map(build_node, NAMES)),
        configs=(build_view(views.ConfigView, name="hex8_2p", mode="active", games=9, **counts),),
        work_counts={},
        work=(),
        problems=(),
        active_format=NEWEST,
        replicas=views.ReplicasView(files=9, wanted=3, fewest=3, under_replicated=0, unavailable=0),
        backups=(views.BackupAgeView(node="anvil-1", age_s=60.0, interval_s=600.0),),
    )


class _Handler(BaseHTTPRequestHandler):
    server: Server

    def log_message(self, *_: object) -> None:
        pass

    def do_GET(self) -> None:
        body = self.server.responses[self.path.removesuffix("?watch=1")]
        content = msgspec.json.encode(body)
        self.send_response(503 if isinstance(body, views.ErrorView) else 200)
        self.send_header("content-length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)


class Server(socketserver.ThreadingTCPServer):
    """Serves `responses` by path, on a Unix socket or a loopback port."""

    daemon_threads = allow_reuse_address = True

    def __init__(
        self, address: Path | int, responses: dict[str, object], tls: ssl.SSLContext | None = None
    ) -> None:
        self.responses, self.tls = responses, tls
        is_unix = isinstance(address, Path)
        self.address_family = socket.AF_UNIX if is_unix else socket.AF_INET
        super().__init__(str(address) if is_unix else ("127.0.0.1", address), _Handler)
        threading.Thread(target=self._accept_connections, daemon=True).start()

    def _accept_connections(self) -> None:
        with suppress(OSError):
            while True:
                self.process_request(*self.socket.accept())

    def finish_request(self, request: Any, client_address: Any) -> None:
        wrap = partial(self.tls.wrap_socket, server_side=True) if self.tls else nullcontext
        with suppress(OSError), wrap(request) as stream:
            _Handler(stream, client_address, self)

    def stop(self) -> None:
        with suppress(OSError):
            self.socket.shutdown(socket.SHUT_RDWR)  # Ends the blocked `accept`.
        self.socket.close()


class Site:
    """The machine of the voter `anvil`, and the servers of all three voters."""

    def __init__(self, directory: Path, patch: pytest.MonkeyPatch, stack: ExitStack) -> None:
        self.directory, self.patch, self.stack = directory, patch, stack
        self.data, self.offset = directory / "data", free_offset()
        self.paths, self.profile = NodePaths(self.data), directory / "test.toml"
        self.url: Remote | str | None = None
        self.profile.write_text(PROFILE)
        self._isolate_machine()

        patch.setattr(certificates, "EARLIEST_VALID_TIME", days_ago(1000))
        self.root = certificates.create_root(days_ago(800))
        self.data.mkdir(0o700)
        write_identity(self.paths, Identity("anvil-1", "0" * 32, 1))
        credentials.write(self.paths.tls, self.issue("anvil-1"))
        self.responses: dict[str, object] = {"/settings": views.SettingsView(settings=())}
        self.peers = {name: self.serve(0, self.responses, self.create_tls(name)) for name in NAMES}
        self.ports = {name: server.server_address[1] for name, server in self.peers.items()}
        seeds = {f"{name}-1": [["127.0.0.1", self.ports[name]]] for name in NAMES[1:]}
        self.paths.seeds.write_text(json.dumps(seeds))
        self.responses["/status"] = build_status(self.ports)
        self.node = self.serve(self.paths.socket, self.responses)
        self.systemd = FakeSystemd(directory, patch)
        self.install_service("system")

    def install_service(self, scope: Scope) -> None:
        spec = ServiceSpec("ringrift", scope, ("/opt/ringrift",), get_own_account(), self.data)
        service.install(service.build_manager("systemd", scope), spec, start=False)

    def uninstall_service(self) -> None:
        service.uninstall(service.build_manager("systemd", "system"), "ringrift")

    def _isolate_machine(self) -> None:
        patch = self.patch
        for name in [name for name in os.environ if name.startswith("RINGRIFT_")]:
            patch.delenv(name)
        patch.setattr(tailscale, "TAILSCALE_PROGRAMS", (str(self.directory / "tailscale"),))
        patch.setattr(os, "getloadavg", lambda: (0.1, 0.1, 0.1))
        patch.setattr(
            shutil, "disk_usage", lambda _: SimpleNamespace(free=50 * machine.GB, total=10**12)
        )
        patch.setattr(metadata, "requires", lambda _: ["msgspec"])
        patch.setenv("CUDA_VISIBLE_DEVICES", "")
        self.set_free_memory(8)
        patch.setattr(machine, "run_script", lambda *_, **__: TORCH_RESULT)
        patch.setattr(answer_check, "check_without_node", _pass_check)
        patch.setattr(context, "probe_engine", lambda _: ENGINE_REPORT)
        # Loading the public root certificates would take most of each test's time.
        patch.setattr(httpx, "HTTPTransport", partial(httpx.HTTPTransport, verify=False))

    def enable_torch_probe(self) -> None:
        self.patch.setattr(machine, "run_script", check.run_script)

    def set_free_memory(self, gigabytes: float) -> None:
        memory = SimpleNamespace(is_measured=True, free_bytes=gigabytes * machine.GB)
        self.patch.setattr(machine, "detect_usable_memory", lambda: memory)

    def serve(
        self, address: Path | int, responses: dict[str, object], tls: ssl.SSLContext | None = None
    ) -> Server:
        server = Server(address, responses, tls)
        self.stack.callback(server.stop)
        return server

    def serve_sentinel(self, **changes: object) -> None:
        self.serve(8790 + self.offset, {"/status": replace(SENTINEL, **changes)})
        self.patch.setattr(ports, "_is_own_node_command", lambda *_: True)

    def issue(
        self, member: str, *, age_days: float = 0, signer_age_days: float = 100, user: bool = False
    ) -> credentials.Credentials:
        signer = certificates.create_signer(self.root, member, days_ago(signer_age_days))
        issuer = certificates.create_signer(self.root, "bellows-1", days_ago(100))
        key = certificates.generate_key()
        certificate = certificates.issue_certificate(
            issuer, member, key.public_key(), days_ago(age_days), server_auth=not user
        )
        chain = [certificate, issuer.certificate]
        return credentials.Credentials(self.root.certificate, key, chain, None if user else signer)

    def reissue(self, member: str = "anvil-1", **options: Any) -> None:
        credentials.write(self.paths.tls, self.issue(member, **options))

    def create_tls(self, name: str, **options: Any) -> ssl.SSLContext:
        issued = self.issue(f"{name}-1", **options)
        chain, key = (
            certificates.encode_certificates(*issued.chain),
            certificates.encode_key(issued.key),
        )
        return certificates.create_tls_context(server=True, root=issued.root, chain=chain, key=key)

    def become_operator(self, **options: Any) -> None:
        """Check `anvil` remotely, from the directory of an operator."""
        self.data = self.directory / "operator"
        self.paths, seeds = NodePaths(self.data), self.paths.seeds.read_bytes()
        self.reissue("operator-1", user=True, **options)
        self.paths.seeds.write_bytes(seeds)
        self.url = Remote(f"https://127.0.0.1:{self.ports['anvil']}", self.data)

    def become_standalone(self) -> None:
        shutil.rmtree(self.paths.tls)
        self.paths.seeds.unlink()
        replicas = views.ReplicasView(
            files=2, wanted=1, fewest=1, under_replicated=0, unavailable=0
        )
        self.update(
            nodes=(build_node("anvil", signer=False, certificate_expires_s=None),),
            members=(replace(self.status.members[0], addresses=()),),
            voters=("anvil-1",),
            loops=(),
            backups=(),
            replicas=replicas,
        )

    def stop_node(self) -> None:
        self.node.stop()
        self.paths.socket.unlink()

    @property
    def status(self) -> views.StatusView:
        return self.responses["/status"]

    def update(self, **changes: object) -> None:
        self.responses["/status"] = replace(self.status, **changes)

    def update_node(self, *names: str, **changes: object) -> None:
        nodes = self.status.nodes
        self.update(nodes=tuple(replace(n, **changes) if n.name in names else n for n in nodes))

    def update_member(self, name: str, **changes: object) -> None:
        members = self.status.members
        self.update(members=tuple(replace(m, **changes) if m.name == name else m for m in members))

    def set_loop(self, name: str, **fields: object) -> None:
        others = (loop for loop in self.status.loops if loop.name != name)
        self.update(loops=(*others, build_loop(name, **fields)))

    def fail_loop(self, name: str, reason: str) -> None:
        """Report an unhealthy loop as a node does: in its loops, its health and its problems."""
        self.set_loop(name, healthy=False, reason=reason)
        self.update(healthy=False, reason=f"loop {name}: {reason}")
        self.add_problem("loop_fails", about="anvil-1", loops=(name,), because=reason)

    def add_problem(self, kind: str, **fields: object) -> None:
        defaults = {
            "severity": "warning",
            "what": kind,
            "because": "of a test",
            "fix": (FixStep("", shell="wait"),),
        }
        subject = "node" if "about" in fields else "cluster"
        problem = views.ProblemView(kind=kind, subject=subject, **(defaults | fields))
        self.update(problems=(*self.status.problems, problem))

    def share_setting(self, name: str, value: object) -> None:
        entry = views.SettingView(name=name, value=json.dumps(value), by="anvil", before=None)
        self.responses["/settings"] = views.SettingsView(settings=(entry,))

    def install_tailscale(self, script: str = "", **status: object) -> None:
        document = json.dumps({"BackendState": "Running", "TUN": True} | status)
        program = self.directory / "tailscale"
        program.write_text(f"#!/bin/sh\n{script or f'echo {document!r}'}\n")
        program.chmod(0o755)

    @property
    def installation(self) -> check.Installation:
        return resolve_installation(self.data, str(self.profile), self.offset, self.url)

    @property
    def options(self) -> tuple[str | Path, ...]:
        """The command-line options that select this site's node."""
        target = ("--url", str(self.url)) if self.url else ("--port-offset", str(self.offset))
        return ("--data", self.data, "--profile", self.profile, *target)

    def diagnose(self, *ids: str) -> dict[str, CheckResult]:
        return {each.id: each for each in run_checks(build_checks(self.installation, ids))}


def days_ago(days: float) -> dt.datetime:
    return dt.datetime.now(dt.UTC) - dt.timedelta(days=days)


def list_flagged(results: dict[str, CheckResult]) -> dict[str, str]:
    """Return the state of each check that reports a fault."""
    faults = ("warning", "failed", "crashed")
    return {name: result.state for name, result in results.items() if result.state in faults}


@contextmanager
def open_site(patch: pytest.MonkeyPatch) -> Iterator[Site]:
    # pytest's own temporary paths are too long for Unix sockets.
    with tempfile.TemporaryDirectory(prefix="rr-") as directory, ExitStack() as stack:
        yield Site(Path(directory), patch, stack)


async def _pass_check(*_: object) -> None:
    return None
