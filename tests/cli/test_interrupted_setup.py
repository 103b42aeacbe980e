"""A repeated `init`, `join` or `leave` finishes the job, wherever the first one was interrupted."""

import re
import shutil
import tempfile
from collections.abc import Callable
from contextlib import nullcontext, suppress
from functools import partial
from itertools import count
from pathlib import Path
from unittest.mock import Mock

import pytest
import trio

from ringrift.base.errors import UserError
from ringrift.cluster.state.commands import RaiseFormat
from ringrift.cluster.state.formats import NEWEST
from ringrift.deploy.root_key import matches_root
from ringrift.node.lifecycle import creation_guard, intent
from ringrift.node.lifecycle.recovery import inspect_log
from ringrift.node.net import credentials, joining
from ringrift.ops import cluster_setup, leave, local_node, pairing
from ringrift.ops.join_token import TokenSource
from ringrift.settings.directory import NodePaths, read_identity, read_profile_name
from ringrift.settings.location.contents import holds_standalone_node
from ringrift.settings.location.locate import locate
from ringrift.wire import certificates
from ringrift.wire.actions import ApproveJoin
from ringrift.wire.join import Place, Token, write_token
from tests.support.interruptions import interrupt
from tests.support.node.net.peer_server import run_peer_server
from tests.support.paths import ROOT

STANDALONE = NodePaths(ROOT / "tests/released/laptop")
Command = Callable[[str | None], object]
"""Runs a command with a value of `--profile`."""


def list_blobs(paths: NodePaths, pattern: str = "??/*") -> set[str]:
    return {path.name for path in paths.blobs.glob(pattern) if path.is_file()}


class Machine:
    """An empty home directory, with the commands that run there in a thread beside `server`."""

    def __init__(self, home: Path, server, has_node: bool) -> None:
        self.home, self.server, self.has_node = home, server, has_node
        self.paths = NodePaths(home / ".local/share/ringrift/cpu")
        self.known = set(server.voter.state.members.rows)
        if has_node:
            shutil.copytree(STANDALONE.data, self.paths.data)
            self.paths.profile.write_text("cpu")

    def prepare(self, scenario: str) -> Command:
        match scenario:
            case "init":
                root = self.home / "root.pem"
                return lambda it: cluster_setup.initialize(it, None, None, "lan", root, Mock())
            case "join by code":
                return self._join_by_code
            case "join as voter" | "join as node" | "join as operator":
                secret = trio.from_thread.run(self.server.token, scenario.split()[-1])
                info = self.server.pairing.describe_cluster()
                place = Place("127.0.0.1", self.server.port)
                source = TokenSource(write_token(Token(info.cluster, (place,), info.root, secret)))
                return lambda it: cluster_setup.join(source, it, None, None, str(place), Mock())
        self.prepare(scenario.removeprefix("leave after "))("cpu")
        if scenario != "leave after init":
            (self.paths.blobs / "ab").mkdir(parents=True, exist_ok=True)
            (self.paths.blobs / "ab" / ("ab" * 32)).touch()
            self.paths.history.touch()
        return lambda it: leave.leave(it, None, Mock(), Mock(), force=False)

    def _join_by_code(self, profile: str | None) -> object:
        def approve(_):
            code = re.search(r"Code: (\S+)", user.note.call_args.args[0])[1]
            trio.from_thread.run(self.server.actions.act, ApproveJoin(code, "voter"))
            return "y"

        user = Mock(ask=approve)
        address = f"127.0.0.1:{self.server.port}"
        return cluster_setup.request_admission(profile, None, None, address, user)

    def check(self, scenario: str) -> None:
        paths = NodePaths(locate(None, None, Mock()))
        rows = self.server.voter.state.members.rows.values()
        members = [row for row in rows if row.id not in self.known and row.revoked is None]
        assert intent.pending(paths) is None
        if self.has_node:
            assert paths.data == self.paths.data
            assert list_blobs(paths, "**/*") >= list_blobs(STANDALONE)
        if scenario.startswith("leave"):
            assert members == [] and not self.paths.tls.exists()
            assert scenario == "leave after init" or "ab" * 32 in list_blobs(self.paths, "**/*")
            is_new = creation_guard.check_standalone(self.paths, restarted=False)
            assert is_new == (not self.has_node and scenario != "leave after init")
        elif scenario == "init":
            root = certificates.encode_certificates(credentials.read(paths.tls).root).decode()
            assert matches_root(self.home / "root.pem", [root])
        else:
            (member,) = members
            (tls,) = self.home.glob(".local/share/ringrift/*/tls/node.key")
            assert credentials.read(tls.parent).subject.fingerprint == member.key
            assert read_identity(NodePaths(tls.parents[1])).node_id == member.id
        if self.has_node and scenario in ("join as voter", "join as node", "join by code"):
            assert list_blobs(paths, "replaced-1/??/*") == list_blobs(STANDALONE)
        elif self.has_node:
            assert holds_standalone_node(paths) == (scenario != "init")
            assert list_blobs(paths) == list_blobs(STANDALONE)
            state = inspect_log(paths).state
            state.check()
            assert state.members.is_open == (scenario != "init")
            assert state.shards.rows.keys() == inspect_log(STANDALONE).state.shards.rows.keys()


def run_interrupted(server, patch, scenario: str, has_node: bool, is_kill: bool, at: int) -> bool:
    """Interrupt and repeat a command. Return False if it has fewer changes than `at`."""
    with tempfile.TemporaryDirectory(prefix="rr-") as home:
        patch.setenv("HOME", home)
        machine = Machine(Path(home), server, has_node)
        command = machine.prepare(scenario)
        result = None
        with interrupt(at, is_kill=is_kill) as interruption, suppress(UserError):
            result = command("cpu")
        if result is None:  # A full disk does not fail a command that has only deletions left.
            assert interruption.has_happened
            was_marked = machine.paths.intent.exists()
            is_complete = machine.paths.origin.exists() and scenario == "join by code"
            # After the last rename, only a flush was left. The command then names the membership.
            with pytest.raises(UserError, match="already holds") if is_complete else nullcontext():
                command(None)
            if was_marked:
                assert [path.name for path in machine.paths.data.parent.glob("laptop")] == []
                assert read_profile_name(machine.paths) == "cpu"
        machine.check(scenario)
        return interruption.has_happened


SCENARIOS = [
    ("init", False),
    ("init", True),
    ("join as voter", False),
    ("join as node", True),
    ("join as operator", True),
    ("join by code", False),
    ("join by code", True),
    ("leave after init", False),
    ("leave after init", True),
    ("leave after join as node", False),
    ("leave after join as voter", True),
]


@pytest.fixture
async def interrupt_at(tmp_path, monkeypatch):
    monkeypatch.setattr(joining, "MAX_JOINS_PER_MINUTE", 10_000)
    monkeypatch.setattr(local_node, "is_node_expected", lambda _: False)
    for module in (pairing, leave):
        monkeypatch.setattr(module, "POLL_INTERVAL_S", 0)
    async with run_peer_server(tmp_path, limit_s=3_600) as server:
        await server.propose(RaiseFormat(format=NEWEST, by=server.voter.node_id))
        yield partial(trio.to_thread.run_sync, run_interrupted, server, monkeypatch)


@pytest.mark.slow
@pytest.mark.parametrize("is_kill", [True, False], ids=["killed", "disk full"])
@pytest.mark.parametrize(("scenario", "has_node"), SCENARIOS)
async def test_every_interruption(interrupt_at, scenario, has_node, is_kill):
    for at in count():
        print(f"change {at}")
        if not await interrupt_at(scenario, has_node, is_kill, at):
            break
    assert at > 10


@pytest.mark.extended
@pytest.mark.parametrize(("scenario", "has_node"), SCENARIOS)
async def test_sample_of_interruptions(interrupt_at, scenario, has_node):
    await interrupt_at(scenario, has_node, True, 30 if has_node else 20)
