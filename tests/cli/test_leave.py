"""`ringrift leave` on running nodes, and when the cluster cannot or must not remove a member."""

import tempfile
from pathlib import Path
from unittest.mock import Mock

import pytest

from ringrift.client import NotRunningError, RefusedError
from ringrift.client.known_nodes import load_urls
from ringrift.location.contents import is_member
from ringrift.node.lifecycle import intent
from ringrift.node.runtime.directory import NodePaths
from ringrift.ops import enrollment, leave
from tests.support.cli import ringrift
from tests.support.fake_cluster import FakeCluster
from tests.support.node.process import games
from tests.support.node.process_cluster import cluster
from tests.support.waiting import wait_until


@pytest.fixture
def token(monkeypatch):
    fake = FakeCluster()
    monkeypatch.setattr(enrollment, "request_join", fake.admit)
    return fake.text


@pytest.fixture
def member(token):
    with tempfile.TemporaryDirectory(prefix="rr-") as directory:
        assert ringrift("join", token, "--data", directory).returncode == 0
        yield NodePaths(Path(directory))


@pytest.mark.parametrize(
    ("error", "options", "code"),
    [
        (NotRunningError("down"), [], 1),
        (NotRunningError("down"), ["--force"], 0),
        (RefusedError("not a member", 403), [], 1),
        (RefusedError("quorum", 409), ["--force"], 2),
    ],
)
def test_force_overrides_an_outage_but_not_a_refusal(member, monkeypatch, error, options, code):
    monkeypatch.setattr(leave, "post_with_failover", Mock(side_effect=error))
    assert ringrift("leave", "--data", member.data, *options).returncode == code
    assert is_member(member) == (code != 0)
    assert intent.pending(member) is None


def test_unfinished_leave_blocks_a_join_or_an_init(member, token):
    intent.record(member, "leave")
    member.identity.unlink()
    for command in (["join", token], ["init", "--root", member.data / "root.pem"]):
        assert ringrift(*command, "--data", member.data).returncode == 2
    assert intent.pending(member) == "leave"


@pytest.mark.slow
def test_running_cluster_is_taken_apart():
    with cluster() as nodes:
        del nodes.sites["third"]
        nodes.found()
        first, second = nodes.sites.values()
        first.until(lambda it: sum(bool(node.signer) for node in it.nodes) == it.voters_alive == 2)
        second.until(lambda it: it.voters_alive == 2 and games(it))
        # `leave` contacts the saved voters, and a new voter's address is saved after its promotion.
        wait_until(lambda: len(load_urls(first.data)) == 2)
        assert ringrift("leave", "--data", first.data).returncode == 0
        before = second.until(lambda it: it.voters == (it.node_id,) and len(it.nodes) == 1)
        assert first.status() is None

        token = ringrift("token", "create", "--data", second.data).stdout
        assert ringrift("join", token, "--data", first.data).returncode == 0
        assert ringrift("leave", "--data", second.data).returncode == 2
        for site in (first, second):
            assert ringrift("leave", "--data", site.data).returncode == 0
        nodes.start("second")
        after = second.until(lambda it: it.readiness == "ready")
        assert after.node_id == before.node_id and games(after) >= games(before)
        assert ringrift("token", "create", "--data", second.data).returncode != 0
