"""`ringrift leave` on running nodes, and when the cluster cannot or must not remove a member."""

import shutil
import tempfile
from pathlib import Path
from unittest.mock import Mock

import pytest

from ringrift.base.errors import UserError
from ringrift.client import NotRunningError, RefusedError
from ringrift.deploy import service
from ringrift.node.data.stranded import mark_unchecked
from ringrift.node.lifecycle import intent
from ringrift.ops import enrollment, leave
from ringrift.ops.join_token import TokenSource
from ringrift.settings.directory import NodePaths
from ringrift.settings.location.contents import is_member
from ringrift.wire.actions import SetConfigMode, SetNodeMode
from ringrift.wire.files import ShardQuery
from ringrift.wire.join import MEMBER_REVOKED
from tests.support.cli import ringrift
from tests.support.fake_cluster import FakeCluster
from tests.support.node.process import games
from tests.support.node.process_cluster import cluster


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


def test_node_keeps_running_until_the_cluster_has_removed_it(member, monkeypatch):
    refusals = [RefusedError("quorum", 409), RefusedError("revoked", 403, MEMBER_REVOKED)]
    stop_node = Mock()
    monkeypatch.setattr(leave, "post_with_failover", Mock(side_effect=refusals))
    monkeypatch.setattr(leave, "stop_node", stop_node)
    assert (ringrift("leave", "--data", member.data).returncode, stop_node.call_count) == (2, 0)
    assert (ringrift("leave", "--data", member.data).returncode, stop_node.call_count) == (0, 1)


def test_unfinished_leave_blocks_a_join_or_an_init(member, token):
    intent.record(member, "leave")
    member.identity.unlink()
    for command in (["join", token], ["init", "--root", member.data / "root.pem"]):
        assert ringrift(*command, "--data", member.data).returncode == 2
    assert intent.pending(member) == "leave"


@pytest.fixture
def revoked(monkeypatch):
    error = RefusedError("revoked", 403, MEMBER_REVOKED)
    monkeypatch.setattr(leave, "post_with_failover", Mock(side_effect=error))


def test_leave_works_after_an_archive_was_deleted(member, token, revoked):
    for turn in range(3):
        assert ringrift("leave", "--data", member.data).returncode == 0
        if turn == 1:
            shutil.rmtree(member.data / "replaced-1")
        assert ringrift("join", token, "--data", member.data).returncode == 0
    assert sorted(it.name for it in member.data.glob("replaced-*")) == ["replaced-2", "replaced-3"]


def test_node_does_not_rejoin_with_the_token_that_it_left_with(member, token, revoked):
    assert ringrift("leave", "--data", member.data).returncode == 0
    for _ in range(2):
        with pytest.raises(UserError, match="has left the cluster"):
            source = TokenSource(argument=token)
            enrollment.join_if_needed(member.data, source, "laptop", Mock(), is_default=True)
    assert not is_member(member)


@pytest.mark.parametrize("is_allowed", [True, False])
def test_leave_uninstalls_the_service_or_says_how(member, revoked, monkeypatch, is_allowed):
    uninstall = Mock(side_effect=None if is_allowed else PermissionError())
    monkeypatch.setattr(service, "detect_manager", lambda: "systemd")
    monkeypatch.setattr(service, "find_services", lambda it, _: ["mine"] * (it.scope == "user"))
    monkeypatch.setattr(service, "uninstall", uninstall)
    done = ringrift("leave", "--data", member.data)
    assert (done.returncode, uninstall.call_args.args[1]) == (0, "mine")
    assert ("service uninstall --name mine" in done.stderr) != is_allowed


def test_stop_does_not_release_the_disk_of_a_killed_member(member, revoked):
    assert ringrift("stop", "--data", member.data).returncode == 0
    mark_unchecked(member.data)
    assert ringrift("stop", "--data", member.data).returncode == 1
    assert ringrift("leave", "--data", member.data).returncode == 0
    assert ringrift("stop", "--data", member.data).returncode == 0


@pytest.mark.extended
def test_running_cluster_is_taken_apart(monkeypatch):
    with cluster() as nodes:
        del nodes.sites["third"]
        nodes.found()
        first, second = nodes.sites.values()
        first.until(lambda it: sum(bool(node.signer) for node in it.nodes) == it.voters_alive == 2)
        second.until(lambda it: it.voters_alive == 2 and games(it))
        assert (first.data / "stranded.json").exists()

        def drain_and_refuse(*_):
            first.act(SetNodeMode(node=first.status().node_id, mode="draining"))
            raise RefusedError("quorum", 409)

        with monkeypatch.context() as patch:
            patch.setattr(leave, "post_with_failover", drain_and_refuse)
            assert ringrift("leave", "--data", first.data).returncode == 2
        applied = first.act(SetConfigMode(config="hex8_2p", mode="paused")).index
        status = first.until(lambda it: it.applied_index >= applied)
        assert {node.mode for node in status.nodes} == {"active"}

        first.data.joinpath("seeds.json").write_text("{}")  # As just after the second's promotion.
        assert ringrift("leave", "--data", first.data).returncode == 0
        before = second.until(lambda it: it.voters == (it.node_id,) and len(it.nodes) == 1)
        assert first.status() is None
        shards = second.client.shards(ShardQuery()).shards
        assert all((second.data / "blobs" / it.sha256[:2] / it.sha256).exists() for it in shards)

        token = ringrift("token", "create", "--data", second.data).stdout
        assert ringrift("join", token, "--data", first.data).returncode == 0
        assert ringrift("leave", "--data", second.data).returncode == 2
        assert ringrift("leave", "--data", first.data).returncode == 0
        second.act(SetNodeMode(node=before.node_id, mode="draining"))
        assert ringrift("leave", "--data", second.data).returncode == 0
        nodes.start("second")
        after = second.until(lambda it: it.readiness == "ready")
        assert after.nodes[0].mode == "active"
        assert after.node_id == before.node_id and games(after) >= games(before)
        assert ringrift("token", "create", "--data", second.data).returncode != 0
