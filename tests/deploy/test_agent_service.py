"""The agent's switches on a host without systemd, with a stand-in for ringrift."""

import json
import os
import re
import signal
import sys
from contextlib import nullcontext
from pathlib import Path

import pytest

from ringrift.deploy.agent import (
    checks,
    erase,
    manual,
    processes,
    releases,
    server,
    switch,
    systemd,
)
from ringrift.deploy.agent.layout import Layout
from ringrift.deploy.agent.service import Service
from ringrift.deploy.agent.system import AgentError
from tests.support.deploy.full_disk import refuse_new_files
from tests.support.waiting import wait_until

pytestmark = [
    pytest.mark.skipif(sys.platform != "linux", reason="fleet hosts run Linux"),
    # The agent exits without waiting for a detached sentinel.
    pytest.mark.filterwarnings("ignore:subprocess .* is still running:ResourceWarning"),
]

RELEASE = "0.3.0+one-abcdef"
SECRET = 'a\\b $HOME "q" `id`'
WAIT = "read -t 60 < /dev/ptmx"
"""Waits without a fork, which would briefly look like a second sentinel."""
RINGRIFT = f"""#!/bin/bash
if [ "$1" = doctor ]; then eval "$DOCTOR"; exit; fi
release=$(cd -P "$(dirname "$0")/.." && pwd)
if [ -n "$CRASH" ] || [ -e "$release/broken" ]; then echo "cannot start"; exit 2; fi
exec -a "$release/bin/python" bash -c '{WAIT}' {processes.SENTINEL} "$@"
"""


def install(layout: Layout, name: str) -> Path:
    directory = layout.releases / name
    (directory / "bin").mkdir(parents=True)
    (directory / "bin" / "ringrift").write_text(RINGRIFT)
    (directory / "bin" / "ringrift").chmod(0o755)
    return directory


def read_environment(layout: Layout) -> list[str]:
    return Path(f"/proc/{Service(layout).pid}/environ").read_text().split("\0")


@pytest.fixture
def layout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(systemd, "RUNTIME_DIRECTORY", tmp_path / "no-systemd")
    monkeypatch.setattr(processes, "POLL_INTERVAL_S", 0.01)
    monkeypatch.setenv("HOME", str(tmp_path))
    config = {"name": "a", "service": "system", "port_offset": 0, "profile": None}
    config |= {
        "env": {"KEY": SECRET},
        "install_env": {},
        "install_dir": "~/a b's",
        "data": "~/data",
    }
    layout = Layout(config)
    (layout.data / "tls").mkdir(parents=True)
    for name in ("identity.json", "tls/node.pem", "history.sqlite"):
        (layout.data / name).write_text("{}")
    install(layout, RELEASE)
    releases.select(layout, RELEASE)
    Service(layout).configure()
    assert Service(layout).state == "stopped"
    Service(layout).restart()
    yield layout
    Service(layout).stop()


@pytest.mark.extended
def test_sentinel_gets_literal_variables_and_a_crash_differs_from_a_stop(layout: Layout) -> None:
    assert f"KEY={SECRET}" in read_environment(layout)
    Service(layout).mark_stale()
    state = server.inspect(layout)
    assert (state["running"], state["configured"], state["stale"]) == (RELEASE, True, True)
    os.killpg(Service(layout).pid, signal.SIGKILL)
    wait_until(lambda: Service(layout).state == "failed", lambda: "the exit")
    Service(layout).restart()
    os.killpg(Service(layout).pid, signal.SIGSTOP)
    assert not Service(layout).is_stale
    Service(layout).stop()
    assert Service(layout).state == "stopped"


@pytest.mark.extended
def test_bad_setting_is_named_without_values_and_undone(layout: Layout) -> None:
    layout.env, layout.port_offset = {"CRASH": "1"}, 5
    assert Service(layout).list_differences() == ["change port_offset", "add CRASH", "remove KEY"]
    with pytest.raises(AgentError, match="cannot start"):
        switch.begin(layout, "settings", RELEASE, None, configure=True)
    switch.undo(layout, reject=True)
    state = server.inspect(layout)
    assert (state["rejected"], state["trial"], state["configured"]) == ("settings", None, False)
    assert f"KEY={SECRET}" in read_environment(layout)
    assert json.loads(layout.applied.read_text())["port-offset"] == 0


@pytest.mark.extended
def test_rebuilt_release_is_restored_if_it_cannot_start(layout: Layout) -> None:
    layout.replaced.mkdir()
    (layout.releases / RELEASE).rename(layout.replaced / RELEASE)
    (install(layout, RELEASE) / "broken").touch()
    with pytest.raises(AgentError):
        switch.begin(layout, "settings", RELEASE, None, configure=True)
    switch.undo(layout, reject=True)
    assert (Service(layout).state, layout.replaced.exists()) == ("running", False)


@pytest.mark.extended
def test_finalized_release_outlives_later_upgrades(layout: Layout) -> None:
    def upgrade(commit: str) -> list[str]:
        name = RELEASE.replace("one", commit)
        install(layout, name)
        switch.begin(layout, name, name, "build", configure=False)
        switch.confirm(layout)
        releases._remove_unused(layout)
        return sorted(re.split("[+-]", path.name)[1] for path in layout.releases.iterdir())

    assert [upgrade(name) for name in "xyz"][-1] == ["one", "y", "z"]
    switch.finalize(layout)
    assert [upgrade(name) for name in "ab"][-1] == ["a", "b", "z"]


@pytest.mark.extended
def test_confirmed_upgrade_can_be_reverted_without_a_trace(layout: Layout) -> None:
    def upgrade(commit: str) -> None:
        name = RELEASE.replace("one", commit)
        install(layout, name)
        switch.begin(layout, name, name, commit, configure=False)
        switch.confirm(layout)

    def describe() -> tuple:
        state = server.inspect(layout)
        age = round(layout.previous.lstat().st_mtime)
        return state["running"], state["previous"], layout.format_hold.read_text(), age

    upgrade("good")
    os.utime(layout.previous, (1000, 1000), follow_symlinks=False)
    before = describe()
    upgrade("bad")
    switch.reopen(layout)
    switch.undo(layout, reject=False)
    assert describe() == before
    with pytest.raises(AgentError, match="has changed"):
        switch.reopen(layout)


@pytest.mark.extended
@pytest.mark.parametrize(
    ("doctor", "error"),
    [
        ("""echo '[{"state": "ok", "value": "correct", "cause": ""}]'""", None),
        ("""echo '[{"state": "failed", "value": "wrong", "cause": "noise"}]'; exit 1""", "noise"),
        ("""echo '[{"state": "skipped", "value": "no cache", "cause": ""}]'""", "no cache"),
        ("echo Segmentation fault >&2; exit 139", "Segmentation fault"),
        ("echo hello", "no result"),
    ],
)
def test_only_a_passed_known_answer_check_succeeds(layout: Layout, doctor, error) -> None:
    layout.env = {"DOCTOR": doctor}
    Service(layout).configure()
    assert "no known-answer check" in checks.check_answers(layout, RELEASE)
    module = layout.current / "lib/python3/site-packages" / checks.ANSWERS_MODULE
    module.parent.mkdir(parents=True)
    module.touch()
    with pytest.raises(AgentError, match=error) if error else nullcontext():
        assert checks.check_answers(layout, RELEASE) is None


@pytest.mark.parametrize("failing", [*checks.SIMULATED_SEEDS, None])
def test_any_failed_simulation_rejects_the_release(layout: Layout, failing) -> None:
    module = layout.current / "lib/python3/site-packages" / checks.SIMULATOR_PACKAGES[0]
    module.parent.mkdir(parents=True)
    module.touch()
    (layout.current / "bin/ringrift").write_text(f'#!/bin/sh\n[ "$3" != --replay={failing} ]')
    with pytest.raises(AgentError) if failing else nullcontext():
        checks.simulate(layout, RELEASE)


@pytest.mark.extended
@pytest.mark.parametrize("keep_data", [False, True])
def test_erase_deletes_only_its_own_files(layout: Layout, tmp_path: Path, keep_data: bool) -> None:
    (layout.root / "notes.txt").touch()
    pid = Service(layout).pid
    for _ in range(2):
        erase.erase(layout, keep_data)
    left = {path.name for path in tmp_path.rglob("*") if path.is_symlink() or path.is_file()}
    assert left == {
        "notes.txt",
        *(("history.sqlite", "identity.json", "up.log") if keep_data else ()),
    }
    assert processes.identify(pid) == ""


def test_home_directory_is_never_erased(layout: Layout, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOME", str(layout.data))
    with pytest.raises(AgentError, match="home directory"):
        erase.erase(layout, keep_data=False)
    assert Service(layout).state == "running"


@pytest.mark.extended
def test_node_is_stopped_and_erased_without_a_free_inode(layout: Layout, monkeypatch) -> None:
    refuse_new_files(monkeypatch)
    for _ in range(2):
        Service(layout).stop()
        assert Service(layout).state == "stopped"
        Service(layout).restart()
        assert not Service(layout).is_stale
    assert erase.erase(layout, keep_data=False) == []


@pytest.mark.extended
@pytest.mark.parametrize("configure", [False, True])
def test_undo_restarts_only_a_node_whose_settings_changed(layout: Layout, configure: bool) -> None:
    switch.begin(layout, "change", RELEASE, None, configure)
    pid = Service(layout).pid
    with pytest.raises(AgentError, match="earlier switch"):
        switch.begin(layout, "other", RELEASE, None, configure)
    for _ in range(2):
        switch.undo(layout, reject=False)
    assert (Service(layout).state, Service(layout).pid != pid) == ("running", configure)
    assert not layout.rejected.exists()


@pytest.mark.extended
def test_node_that_an_interrupted_upgrade_never_restarted_keeps_running(layout, monkeypatch):
    pid = Service(layout).pid
    new = install(layout, RELEASE.replace("one", "two")).name
    with monkeypatch.context() as patch:
        patch.setattr(Service, "restart", lambda _: None)
        switch.begin(layout, new, new, "build", configure=False)
    switch.undo(layout, reject=False)
    assert (Service(layout).pid, layout.linked_release(layout.current)) == (pid, RELEASE)
    assert not layout.format_hold.exists()


@pytest.mark.extended
def test_first_upgrade_is_reverted_and_a_crashed_restart_is_repeated(layout: Layout) -> None:
    new = install(layout, RELEASE.replace("one", "two")).name
    for release in (new, RELEASE):
        switch.begin(layout, release, release, None, configure=False)
        switch.confirm(layout)
        switch.reopen(layout)
        Service(layout).stop()
        switch.undo(layout, reject=False)
        assert (Service(layout).running_release, layout.previous.is_symlink()) == (RELEASE, False)


@pytest.mark.extended
def test_manual_node_is_taken_over_restored_and_erased(layout: Layout) -> None:
    def find_manual() -> int | None:
        return manual.find_sentinel(layout, Service(layout).pid)

    Service(layout).uninstall()
    layout.applied.unlink()
    layout.current.unlink()
    arguments = ["bash", "-c", WAIT, processes.SENTINEL, "--data", str(layout.data)]
    manual.restore({"arguments": arguments, "cwd": "/", "env": os.environ, "output": os.devnull})
    wait_until(find_manual, lambda: "the manual node")
    switch.begin(layout, RELEASE, RELEASE, "build", configure=False)
    assert (Service(layout).running_release, find_manual()) == (RELEASE, None)
    switch.undo(layout, reject=False)
    wait_until(find_manual, lambda: "the restored node")
    assert Service(layout).state == "missing"
    assert not any(map(Path.exists, (layout.current, layout.trial, layout.format_hold)))
    erase.erase(layout, keep_data=True)
    assert find_manual() is None
