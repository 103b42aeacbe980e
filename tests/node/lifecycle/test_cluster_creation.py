"""When a start may create a cluster, and converting a standalone node to a joinable one."""

import datetime as dt
import itertools
import os
import shutil
from contextlib import ExitStack

import pytest
import trio

from ringrift.base.clock import SystemClock
from ringrift.cli.main import exit_on_error
from ringrift.node.lifecycle.bootstrap import bootstrap, random_hex
from ringrift.node.lifecycle.convert import convert_standalone, finish_conversion
from ringrift.node.lifecycle.options import Options
from ringrift.node.lifecycle.recovery import inspect_log
from ringrift.node.net import credentials
from ringrift.ops.startup import check_start
from ringrift.settings.directory import NodePaths, PathError, read_identity, start_next_boot
from ringrift.settings.profile import load_settings
from tests.support.paths import ROOT, create_files

# Every log starts in format 1, and is upgraded only once the node runs.
pytestmark = pytest.mark.compatibility

RELEASED = ROOT / "tests/released/laptop"


@pytest.fixture(autouse=True)
def no_ports(monkeypatch):
    monkeypatch.setattr("ringrift.node.lifecycle.bootstrap.bind", lambda *_: ExitStack())


@pytest.fixture
def paths(tmp_path) -> NodePaths:
    return NodePaths(shutil.copytree(RELEASED, tmp_path / "data"))


def start(paths: NodePaths, after: str = ""):
    settings = load_settings("laptop", {"RINGRIFT_PEERS_LISTEN": "127.0.0.1"})
    with ExitStack() as stack:
        return trio.run(
            bootstrap, Options(settings, paths, previous_exit=after), stack, SystemClock()
        )


def convert(paths: NodePaths) -> None:
    convert_standalone(paths, read_identity(paths), "wan", dt.datetime.now(dt.UTC), lambda _: None)


def test_automatic_restart_does_not_recreate_the_directory(tmp_path):
    paths = NodePaths(tmp_path / "unmounted")
    with pytest.raises(PathError):
        start(paths, after="killed")
    assert not paths.data.exists()


@pytest.mark.extended
@pytest.mark.parametrize("lost", [["identity.json"], ["log"], ["identity.json", "log"], ["tls"]])
def test_start_is_refused_until_missing_files_are_restored(paths, tmp_path, lost):
    cluster = read_identity(paths).incarnation
    if "tls" in lost:
        convert(paths)
    for name in lost:
        (paths.data / name).rename(tmp_path / name)
    with pytest.raises(PathError, match=lost[0]):
        start(paths)
    for name in lost:
        (tmp_path / name).rename(paths.data / name)
    assert start(paths).identity.incarnation == cluster


def test_interrupted_first_start_resumes_only_manually(tmp_path):
    paths = NodePaths(tmp_path)
    identity = start_next_boot(paths, "first", random_hex)
    with pytest.raises(PathError):
        start(paths, after="killed")
    assert start(paths).replica.state.voters == (identity.node_id,)


@pytest.mark.extended
def test_start_finishes_an_interrupted_conversion(paths):
    convert(paths)
    paths.tls.rename(paths.pending_tls)
    assert start(paths).peers is not None


class CrashError(Exception):
    pass


@pytest.mark.extended
def test_conversion_survives_a_crash_at_every_sync(paths, tmp_path, monkeypatch):
    before = inspect_log(paths)
    for crash_at in itertools.count():
        copy = NodePaths(shutil.copytree(RELEASED, tmp_path / str(crash_at)))
        syncs = itertools.count()

        def sync(*_, syncs=syncs, crash_at=crash_at):
            if next(syncs) == crash_at:
                raise CrashError

        with monkeypatch.context() as patch:
            patch.setattr(os, "fsync", sync)
            patch.setattr("fcntl.fcntl", sync)  # macOS syncs with F_FULLFSYNC
            try:
                convert(copy)
            except CrashError:
                finish_conversion(copy, 1)
            else:
                break
        if credentials.read(copy.tls) is None:
            assert inspect_log(copy).state.digest() == before.state.digest()
            convert(copy)
        state = inspect_log(copy).state
        key = credentials.read(copy.tls).subject.fingerprint
        assert state.members.rows[before.identity.node_id].key == key
        assert state.parameters.current.timing == "wan"
        for table in ("models", "shards", "configs"):
            assert dict(state.tables()[table].items()) == dict(before.state.tables()[table].items())
    assert crash_at > 10


def test_unreadable_directory_is_not_announced_as_new_cluster(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(os, "access", lambda path, mode: path != tmp_path)  # root ignores chmod
    with pytest.raises(SystemExit, match="2"), exit_on_error():
        check_start(tmp_path, print, is_default=False)
    assert "not readable" in capsys.readouterr().err


def test_conversion_keeps_other_files_in_tls(paths):
    other, unused_key = create_files(paths.tls, "site.pem node.key")
    convert(paths)
    assert other.exists()
    assert "PRIVATE KEY" in unused_key.read_text()
