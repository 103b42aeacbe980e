"""Remote operator access and member revocation, with real processes and TLS."""

import re
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from ringrift.client import Client, RefusedError, Remote
from ringrift.wire.actions import CreateToken, RevokeMember, SetConfigMode
from ringrift.wire.views import LoopView, StatusView
from tests.support.cli import ringrift as run_cli
from tests.support.node.process import NodeProcess
from tests.support.node.process_cluster import SETTINGS, ringrift
from tests.support.waiting import wait_until

pytestmark = pytest.mark.extended

PRIVATE = b"-----BEGIN PRIVATE KEY-----"


@contextmanager
def start_cluster() -> Iterator[tuple[NodeProcess, NodeProcess, Path, ExitStack]]:
    """Start a one-voter cluster and admit a non-voter, which the caller starts."""
    with tempfile.TemporaryDirectory(prefix="rr-") as name, ExitStack() as stack:
        directory = Path(name)
        voter, observer = (_make_node(directory, name) for name in ("voter", "plain"))
        where = ("--data", voter.data, "--profile", voter.profile)
        root = directory / "root.pem"
        ringrift("init", *where, "--name", "voter", "--timing", "local", "--root", root)
        stack.enter_context(voter.running("ringrift.node"))
        voter.until(lambda s: s.leader_id == s.node_id)
        join(voter, "node", observer.data, "plain", observer.profile)
        try:
            yield voter, observer, directory, stack
        finally:
            voter.client.close()
            observer.client.close()


def _make_node(directory: Path, name: str) -> NodeProcess:
    (directory / name).mkdir()
    site = NodeProcess(directory / name)
    site.profile.write_text(SETTINGS)
    return site


def join(voter: NodeProcess, role: str, data: Path, name: str, profile: Path) -> str:
    token = voter.act(CreateToken(role=role, lifetime_s=600)).token  # type: ignore[arg-type]
    assert token is not None
    return ringrift("join", token, "--name", name, "--data", data, "--profile", profile)


def run_rejected(*arguments: str | Path) -> str:
    """Run a command that must fail and return its one-line error."""
    done = run_cli(*arguments)
    assert done.returncode != 0
    (message,) = done.stderr.splitlines()
    return message


def get_peer_url(site: NodeProcess) -> str:
    return f"https://127.0.0.1:{8775 + site.offset}"


def find_loop(status: StatusView, name: str) -> LoopView:
    return next(each for each in status.loops if each.name == name)


def test_remote_roles_are_enforced_and_revocation_is_permanent() -> None:
    with start_cluster() as (voter, observer, directory, stack):
        with observer.running("ringrift.node"):
            joined = observer.until(lambda s: s.alive_peers == 1 and s.leader_id is not None)
            operator, viewer = directory / "op", directory / "look"
            output = join(voter, "operator", operator, "olga", voter.profile)
            person = _make_node(directory, "person")
            person.data = operator
            assert "user credentials of olga-" in person.startup_error("ringrift.node")
            assert re.search(rf"ringrift tui .*--data {re.escape(str(operator))}", output)
            join(voter, "viewer", viewer, "vera", voter.profile)
            _check_remote_actions(voter, observer, operator, viewer)

            me = observer.data / "tls"
            seen = ringrift("members", "--url", get_peer_url(voter), "--data", me.parent)
            assert "plain" in seen and "olga" in seen

            began = time.monotonic()
            voter.act(RevokeMember(member=joined.node_id))
            voter.until(lambda s: find_loop(s, "peers").figures["linked"] == 0)
            took = time.monotonic() - began
            print(f"the stream was closed {took:.2f} s after the revocation request")
            output = run_rejected("members", "--url", get_peer_url(voter), "--data", me.parent)
            assert "was revoked" in output
        # After a restart, the node learns of its revocation from the voter.
        stack.enter_context(observer.running("ringrift.node"))
        observer.until(
            lambda s: s.pid != joined.pid and "revoked" in find_loop(s, "credentials").reason
        )
        observer.until(lambda s: find_loop(s, "credentials").healthy is False)
        _assert_keys_not_leaked(voter, observer)


def _check_remote_actions(
    voter: NodeProcess, observer: NodeProcess, operator: Path, viewer: Path
) -> None:
    pause, resume = (SetConfigMode(config="hex8_2p", mode=mode) for mode in ("paused", "active"))
    token = CreateToken(role="viewer", lifetime_s=60)
    for site in (voter, observer):
        at = get_peer_url(site)
        with Client(Remote(at, operator)) as olga, Client(Remote(at, viewer)) as vera:
            for action, mode in ((pause, "paused"), (resume, "active")):
                assert mode in olga.act(action).text
                wait_until(lambda vera=vera, mode=mode: vera.status().configs[0].mode == mode)
            with pytest.raises(RefusedError, match="operator role"):
                vera.act(pause)
            if site is voter:
                assert str(olga.act(token).token).startswith("rr1.")
            else:
                # A compromised non-voter could forge this request.
                with pytest.raises(RefusedError, match="to a voter"):
                    olga.act(token)
    assert "node" in ringrift("tui", "--once", "--url", get_peer_url(observer), "--data", viewer)
    assert "paused" in ringrift(
        "pause", "hex8_2p", "--url", get_peer_url(voter), "--data", operator
    )
    assert "operator role" in run_rejected(
        "resume", "hex8_2p", "--url", get_peer_url(observer), "--data", viewer
    )


def _assert_keys_not_leaked(*all_sites: NodeProcess) -> None:
    """Check that each private key appears only in its own file."""
    keys = [
        line
        for site in all_sites
        for path in (site.data / "tls").glob("*.key")
        for line in path.read_bytes().splitlines()[1:-1]
    ]
    assert len(keys) >= 3 * 2
    searched: set[str] = set()
    for site in all_sites:
        for path in site.data.rglob("*"):
            if path.is_file() and path.suffix != ".key":
                content = path.read_bytes()
                assert PRIVATE not in content, path
                assert not any(key in content for key in keys), path
                searched.add(path.name)
        snapshot = b"".join(site.client.snapshot())
        assert snapshot and PRIVATE not in snapshot and not any(key in snapshot for key in keys)
    assert {"history.sqlite", "node.jsonl", "vote"} <= searched
