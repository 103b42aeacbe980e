"""`join`, `init` and `node`: token sources, retries and the choice of data directory."""

import datetime as dt
import hashlib
import io
import json
import os
import random
import re
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import textwrap
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest

from ringrift import builtin
from ringrift.base.paths import find_config_directory
from ringrift.cli.shared.target import Target
from ringrift.client import NotRunningError, RefusedError
from ringrift.node.data.blobs import BlobStore
from ringrift.node.lifecycle import intent, restore_target
from ringrift.node.lifecycle.root_key import record_root_location
from ringrift.ops import enrollment
from ringrift.ops.join_token import TokenSource
from ringrift.settings.directory import (
    Identity,
    NodePaths,
    lock_data_directory,
    read_identity,
    write_identity,
)
from ringrift.settings.location.join_addresses import load_join_addresses
from ringrift.wire import certificates
from ringrift.wire.join import TOKEN_VARIABLE, Place
from tests.support.cli import ringrift
from tests.support.fake_cluster import VOTER, FakeCluster
from tests.support.paths import ROOT


@pytest.fixture(autouse=True)
def cluster(monkeypatch) -> FakeCluster:
    fake = FakeCluster()
    monkeypatch.setattr(enrollment, "request_join", fake.admit)
    monkeypatch.setattr(enrollment, "MIN_BACKOFF_S", 0.001)
    return fake


@pytest.fixture(autouse=True)
def root(monkeypatch, tmp_path) -> Iterator[Path]:
    """The parent of the default data directories, in a home whose name needs quoting."""
    monkeypatch.chdir(tmp_path)
    with tempfile.TemporaryDirectory(prefix="rr ") as home:
        monkeypatch.setenv("HOME", home)
        yield Path(home, ".local/share/ringrift")


@pytest.fixture(autouse=True)
def started(monkeypatch) -> list[list[str]]:
    """The sentinel commands that `node` would have run."""
    commands = []
    monkeypatch.setattr("os.execv", lambda _, command: commands.append(command))
    return commands


def make_standalone(data: Path) -> None:
    write_identity(NodePaths(data), Identity("alone", "cd" * 16, 1))


@pytest.mark.extended
@pytest.mark.parametrize("setup", ["init", "join", "restore"])
@pytest.mark.parametrize("profile", ["laptop", "voter"])
def test_member_is_found_with_any_profile(cluster, root, started, setup, profile):
    data = root / profile
    if setup == "restore":
        intent.record(NodePaths(data), "restore")
        make_standalone(data)
        intent.complete(NodePaths(data))
    else:
        token = [cluster.text] if setup == "join" else []
        assert ringrift(setup, *token, "--profile", profile).returncode == 0
    for options in ([], ["--profile", "h100"]):
        assert "new cluster" not in ringrift("node", *options).stderr
        assert str(data) in started.pop()
    assert Target(profile="cpu").locate()[0] == data / "node.sock"


def test_standalone_node_takes_precedence_over_membership_with_a_warning(cluster, root, started):
    ringrift("join", cluster.text)
    make_standalone(root / "h100")
    assert str(root / "laptop") in ringrift("node", "--profile", "h100").stderr
    assert str(root / "h100") in started.pop()


def test_new_profile_does_not_silently_abandon_a_standalone_run(root, started):
    make_standalone(root / "laptop")
    hint = ringrift("profile", "new", "my own.toml").stdout
    assert "new cluster" not in ringrift(*shlex.split(hint.partition(": ringrift ")[2])).stderr
    assert str(root / "laptop") in started.pop()


@pytest.mark.extended
def test_several_memberships_are_ambiguous(cluster, root, started):
    ringrift("init", "--profile", "voter")
    ringrift("join", cluster.text, "--profile", "h100")
    assert ringrift("node").returncode == ringrift("status").returncode == 2
    ringrift("node", "--profile", "voter")
    assert str(root / "voter") in started.pop()


@pytest.mark.extended
@pytest.mark.parametrize("failure", ["missing", "malformed", "option", "refused", "unreachable"])
def test_failed_join_blocks_cluster_creation_until_its_marker_is_removed(cluster, started, failure):
    cluster.failures = [RefusedError("used", 403) if failure == "refused" else NotRunningError("")]
    arguments = {"missing": [], "malformed": ["rr1.x"], "option": [cluster.text, "--nmae", "x"]}
    done = ringrift("join", *arguments.get(failure, [cluster.text]))
    assert done.returncode == (1 if failure == "unreachable" else 2)
    assert ringrift("node").returncode == 2
    refused = ringrift("node", "--profile", "h100")
    assert refused.returncode == 2 and not started
    subprocess.run(shlex.split(re.findall("`(.*)`", refused.stderr)[0]), check=True)
    assert "Creating a new cluster" in ringrift("node").stderr and started


def test_failed_join_leaves_an_existing_node_usable(cluster, root):
    make_standalone(root / "laptop")
    cluster.failures = [RefusedError("used", 403)]
    assert ringrift("join", cluster.text).returncode == 2
    assert ringrift("node").returncode == 0
    assert read_identity(NodePaths(root / "laptop")).node_id == "alone"


@pytest.mark.extended
@pytest.mark.parametrize("is_interrupted", [False, True])
def test_join_archives_a_standalone_run(cluster, root, monkeypatch, is_interrupted):
    paths = NodePaths(shutil.copytree(ROOT / "tests/released/laptop", root / "h100"))
    files = {path.name for path in paths.blobs.glob("??/*")}
    if is_interrupted:
        with monkeypatch.context() as patch:
            patch.setattr(restore_target, "_move_blobs", Mock(side_effect=KeyboardInterrupt))
            assert ringrift("join", cluster.text, "--data", paths.data).returncode == 130
        assert ringrift("node").returncode == 2
    done = ringrift("join", cluster.text, "--profile", "h100")
    assert read_identity(paths).node_id == "new"
    archive = Path(shlex.split(re.search("ringrift import (.*)", done.stdout)[1])[0])
    assert {path.name for path in archive.glob("??/*")} == files != set()


def test_join_does_not_suggest_importing_built_in_models(cluster, root):
    make_standalone(root / "laptop")
    store = BlobStore(NodePaths(root / "laptop").blobs)
    model = builtin.get_model_path("hex8_2p")
    store.copy(model, hashlib.sha256(model.read_bytes()).hexdigest())
    done = ringrift("join", cluster.text)
    assert done.returncode == 0 and "ringrift import" not in done.stdout


def test_join_is_recorded_before_a_standalone_node_is_archived(cluster, root, monkeypatch):
    paths = NodePaths(root / "laptop")
    make_standalone(paths.data)

    def archive_and_stop(*arguments, **options):
        restore_target.archive_node_files(*arguments, **options)
        raise KeyboardInterrupt

    monkeypatch.setattr(enrollment, "archive_node_files", archive_and_stop)
    send = enrollment.redeem_token(cluster.token, "laptop", Mock(), retry=False)
    with pytest.raises(KeyboardInterrupt):
        enrollment.enroll(paths, cluster.token, "new", send, Mock())
    assert paths.intent.exists() and not paths.identity.exists()


def test_member_that_lost_its_certificate_is_not_archived(cluster, root):
    paths = NodePaths(root / "laptop")
    ringrift("join", cluster.text)
    member = read_identity(paths)
    (paths.tls / "node.pem").unlink()
    assert ringrift("join", cluster.text).returncode == 2
    assert (read_identity(paths), cluster.requests) == (member, 1)
    assert restore_target.list_archives(paths) == []


def test_operator_token_leaves_a_standalone_node_in_place(cluster, root):
    make_standalone(root / "laptop")
    cluster.role = "operator"
    data = Path(json.loads(ringrift("join", cluster.text, "--json").stdout)["data"])
    assert read_identity(NodePaths(root / "laptop")).node_id == "alone"
    assert str(Target(data=data).locate()[0]) == f"https://{VOTER}"


def test_service_with_a_token_does_not_replace_a_standalone_node(cluster, root, monkeypatch):
    make_standalone(root / "laptop")
    monkeypatch.setenv(TOKEN_VARIABLE, cluster.text)
    assert ringrift("node", "--data", root / "laptop").returncode == 2
    assert cluster.requests == 0


def test_token_is_not_used_beside_a_node_that_cannot_be_restarted(cluster, root):
    make_standalone(root / "laptop")
    with lock_data_directory(NodePaths(root / "laptop")):
        assert ringrift("join", cluster.text).returncode == 2
    assert cluster.requests == 0


def test_init_does_not_create_a_cluster_beside_a_member(cluster, root):
    ringrift("join", cluster.text, "--profile", "h100")
    assert ringrift("init").returncode == 2
    assert [path.name for path in root.iterdir()] == ["h100"]


def test_node_retries_and_keeps_the_token_secret(cluster, started, monkeypatch):
    cluster.failures = [NotRunningError("down"), RefusedError("bad gateway", 502)]
    monkeypatch.setenv(TOKEN_VARIABLE, cluster.text)
    monkeypatch.setattr("os.execv", lambda _, argv: started.append([*argv, *os.environ.values()]))
    done = ringrift("node")
    assert (done.returncode, cluster.requests, len(started)) == (0, 3, 1)
    assert cluster.text not in repr((done, started))


def test_token_given_as_a_path_is_not_echoed(cluster):
    done = ringrift("node", "--join-file", cluster.text)
    assert done.returncode == 2 and cluster.text[-40:] not in done.stderr


@pytest.mark.parametrize(("name", "value"), [(TOKEN_VARIABLE, ""), ("RINGRIFT_TOKEN", "rr1.x")])
def test_empty_or_misnamed_variable_does_not_create_a_cluster(monkeypatch, name, value):
    monkeypatch.setenv(name, value)
    assert ringrift("node").returncode == 2


def test_sigterm_stops_a_join(cluster, started, monkeypatch):
    monkeypatch.setenv(TOKEN_VARIABLE, cluster.text)
    monkeypatch.setattr(enrollment, "request_join", lambda *_: signal.raise_signal(signal.SIGTERM))
    assert ringrift("node").returncode == 0 and not started


def test_backoff_is_jittered_capped_and_ends_on_rejection(cluster):
    cluster.failures = [NotRunningError("down")] * 40 + [RefusedError("expired", 403)]
    delays = []
    with pytest.raises(RefusedError):
        enrollment.with_backoff(
            lambda: cluster.admit(*[None] * 3), delays.append, random.Random(0), print
        )
    assert len(set(delays)) == 40
    assert delays[0] < 1 < delays[-1] and max(delays) <= enrollment.MAX_BACKOFF_S


@pytest.mark.extended
def test_member_does_not_join_twice_or_switch_clusters(cluster):
    Path("token").write_text(cluster.text)
    Path("foreign").write_text(FakeCluster().text)
    assert ringrift("join", *textwrap.wrap(cluster.text, 76)).returncode == 0
    for command in ("join", "node"):
        assert ringrift(command, "--join-file", "foreign").returncode == 2
        assert ringrift(command, "--join-file", "token").returncode == 0
        assert ringrift(command, "--join-file", "token", "--profile", "h100").returncode == 0
    assert ringrift("node", "--join-file", "deleted").returncode == 0
    assert cluster.requests == 1


@pytest.mark.extended
def test_interrupted_join_can_be_repeated(cluster, root):
    cluster.role = "voter"
    ringrift("join", cluster.text)
    (root / "laptop/identity.json").unlink()
    assert ringrift("node").returncode == 2
    assert ringrift("join", cluster.text).returncode == 0


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "cp1252"])
def test_token_is_read_despite_encoding_comments_and_line_wrapping(cluster, encoding, monkeypatch):
    lines = ["# expiré: rr1.old", *textwrap.wrap(f'"{cluster.text}"', 72), "# end", ""]
    data = "\r\n".join(lines).encode(encoding)
    Path("token").write_bytes(data)
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(data)))
    for source in (TokenSource(file="token"), TokenSource("token"), TokenSource("-")):
        assert source.read() == cluster.token


def test_operator_needs_no_options_after_joining(cluster):
    cluster.role = "operator"
    ringrift("join", cluster.text, "--profile", "cpu")
    assert str(Target().locate()[0]) == f"https://{VOTER}"


def test_address_given_with_at_is_kept(cluster, root):
    paths = NodePaths(root / "laptop")
    assert ringrift("join", cluster.text, "--at", "127.0.0.2").returncode == 0
    assert ringrift("join", cluster.text, "--at", "127.0.0.3:9").returncode == 0
    assert load_join_addresses(paths) == (Place("127.0.0.3", 9), Place("127.0.0.2", 8775))
    assert cluster.requests == 1


def test_operator_first_connects_to_the_address_given_with_at(cluster):
    cluster.role = "operator"
    ringrift("join", cluster.text, "--at", "127.0.0.2")
    assert str(Target().locate()[0]) == "https://127.0.0.2:8775"


def test_join_explains_why_it_waits_for_standard_input(cluster, monkeypatch):
    def read(_):
        assert "ssh -t" in sys.stderr.buffer.getvalue().decode()
        return cluster.token

    monkeypatch.setattr(TokenSource, "read", read)
    assert ringrift("join").returncode == 0


@pytest.mark.parametrize(("profile", "count"), [("laptop", 1), ("cpu", 12)])
def test_init_states_what_will_be_trained(root, profile, count):
    done = ringrift("init", "--profile", profile, "--json")
    assert len(json.loads(done.stdout)["configs"]) == count
    assert ("pipeline.configs=all" in done.stderr) == (count == 1)


def test_init_keeps_a_root_key_that_it_did_not_write(root, tmp_path):
    ringrift("init", "--data", root / "first", "--root", "ringrift-root.pem")
    key = Path("ringrift-root.pem").read_bytes()
    second = NodePaths(root / "second")
    other = certificates.create_root(dt.datetime.now(dt.UTC))
    pem = certificates.encode_certificates(other.certificate) + certificates.encode_key(other.key)
    record_root_location(second, Path("ringrift-root.pem"), pem)  # It was killed after this step.
    assert ringrift("init", "--data", second.data, "--root", "ringrift-root.pem").returncode == 2
    assert Path("ringrift-root.pem").read_bytes() == key


def test_each_cluster_gets_a_private_root_key_outside_the_working_directory(root):
    results = [ringrift("init", "--data", root / name, "--json").stdout for name in "ab"]
    keys = {Path(json.loads(result)["root"]) for result in results}
    assert {(key.parent, key.stat().st_mode & 0o777) for key in keys} == {
        (find_config_directory(), 0o600)
    }
    assert len(keys) == 2 and not list(Path().glob("*.pem"))
