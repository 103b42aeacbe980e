"""Test the options of `ringrift doctor`: --list, --url, --fix and the choice of checks."""

import json
import stat
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from ringrift.base.lock import DirectoryLock
from ringrift.doctor import runner
from ringrift.doctor.catalog import CHECKS
from tests.support.cli import ringrift
from tests.support.doctor_site import Site, open_site
from tests.support.paths import ROOT

RELEASED_NAMES = {
    "torch": ("computes",),
    "python": ("version", "packages"),
    "machine": ("processor", "free memory", "free disk", "caches"),
    "engine": ("golden games",),
    "data": ("directory", "socket path", "log"),
    "network": ("proxy", "tailscale"),
    "node": (
        "profile",
        "port of the status page",
        "port of the sentinel",
        "health",
        "network for its cards",
        "problems of the cluster",
        "sentinel",
    ),
}


@pytest.fixture
def site(monkeypatch: pytest.MonkeyPatch) -> Iterator[Site]:
    with open_site(monkeypatch) as opened:
        yield opened


def run_json(*arguments: str | Path, code: int = 0) -> dict[str, dict]:
    done = ringrift("doctor", "--json", *arguments)
    assert done.returncode == code, done
    return {each["id"]: each for each in json.loads(done.stdout)}


def snapshot(directory: Path) -> dict[Path, tuple[int, bytes]]:
    return {
        path: (path.lstat().st_mode, path.read_bytes() if path.is_file() else b"")
        for path in (directory, *directory.rglob("*"))
    }


def test_list_runs_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(runner, "Context")
    listed = run_json("--list")
    lines = ringrift("doctor", "--list").stdout.splitlines()
    assert [line.split()[0] for line in lines] == list(listed) == [spec.id for spec in CHECKS]
    assert all(each["description"] for each in listed.values())
    assert len({each["name"] for each in listed.values()}) == len(CHECKS)


def test_reference_lists_every_check() -> None:
    guide = (ROOT / "docs/reference/problems.md").read_text()
    assert [spec.id for spec in CHECKS if f"| `{spec.id}` |" not in guide] == []


@pytest.mark.extended
def test_released_json_names_and_fields_remain(site: Site) -> None:
    results = run_json(*site.options).values()
    released = {(family, name) for family, names in RELEASED_NAMES.items() for name in names}
    assert released <= {(each["family"], each["name"]) for each in results}
    assert all({"state", "value", "cause", "fix", "seconds"} <= each.keys() for each in results)


@pytest.mark.parametrize(
    ("profile", "configs", "expected"),
    [
        ("laptop", None, "hex8_2p"),
        ("cpu", None, "all 12"),
        ("cpu", "square8_3p", "square8_3p"),
    ],
)
def test_profile_check_reports_the_configurations_of_a_new_cluster(
    site: Site, monkeypatch: pytest.MonkeyPatch, profile: str, configs: str | None, expected: str
) -> None:
    monkeypatch.setenv("RINGRIFT_WORKER_KINDS", "selfplay")
    if configs:
        monkeypatch.setenv("RINGRIFT_PIPELINE_CONFIGS", configs)
    assert expected in run_json("profile", "--profile", profile)["profile"]["value"]


def test_only_failures_change_the_exit_code(site: Site) -> None:
    site.set_free_memory(3)
    assert list(run_json("memory", *site.options)) == ["memory"]
    site.set_free_memory(1)
    run_json("memory", *site.options, code=1)


@pytest.mark.extended
@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        (("clock",), "did you mean 'clocks'?"),
        (("--list", "--fix"), "cannot be combined"),
        (("--url", "nonsense"), "Invalid address"),
        (("--url", "https://"), "Invalid address"),
        (("--url", "http://127.0.0.1:1", "--port-offset", "5"), "only to a local node"),
    ],
)
def test_invalid_arguments_exit_2(arguments: tuple[str, ...], expected: str) -> None:
    done = ringrift("doctor", "--data", "/nonexistent-ringrift", *arguments)
    assert done.returncode == 2 and expected in done.stderr


@pytest.mark.extended
def test_remote_run_skips_machine_checks(site: Site) -> None:
    site.become_operator(age_days=20.5)  # Other commands would renew this certificate.
    site.set_free_memory(0)
    before = snapshot(site.data)
    results = run_json(*site.options)
    skipped = {name for name, each in results.items() if each["state"] == "skipped"}
    assert skipped == {spec.id for spec in CHECKS if not spec.remote}
    assert "operator-1" in results["credentials"]["value"]
    assert "4 clocks" in results["clocks"]["value"]
    assert "3 of 3" in results["voters"]["value"]
    assert snapshot(site.data) == before


@pytest.mark.extended
def test_operator_fails_over_without_url(site: Site) -> None:
    site.become_operator()
    site.peers["bellows"].stop()
    results = run_json("--data", site.data)
    assert (results["health"]["state"], results["voters"]["state"]) == ("ok", "warning")


def test_loopback_url_needs_no_credentials(site: Site) -> None:
    port = site.serve(0, site.responses).server_address[1]
    results = run_json("--url", f"http://127.0.0.1:{port}", "--data", site.directory / "none")
    states = [results[name]["state"] for name in ("signers", "voters", "credentials")]
    assert states == ["ok", "skipped", "not applicable"]


@pytest.mark.extended
def test_text_from_a_node_is_displayed_inertly(site: Site) -> None:
    site.fail_loop("history", "\x1b[2Jslow disk")
    done = ringrift("doctor", *site.options)
    assert "slow disk" in done.stdout and "\x1b" not in done.stdout


@pytest.mark.extended
def test_fix_repairs_reports_and_is_idempotent(site: Site) -> None:
    site.node.stop()  # The socket file remains.
    site.paths.blobs.mkdir()
    (site.paths.blobs / "shard").write_text("games")
    healthy = snapshot(site.data)
    del healthy[site.paths.socket]
    (site.paths.tls / "node.key").chmod(0o664)
    site.data.chmod(0o722)
    repairable = {"key-permissions", "data-directory", "socket"}

    broken = snapshot(site.data)
    assert {
        name for name, each in run_json(*site.options).items() if each["repairable"]
    } == repairable
    assert snapshot(site.data) == broken

    results = run_json("--fix", *site.options)
    assert {name for name, each in results.items() if each["repaired"]} == repairable
    assert "from 0664 to 0600" in results["key-permissions"]["repaired"][0]
    assert not any(each["state"] == "warning" or each["repairable"] for each in results.values())
    assert snapshot(site.data) == healthy
    assert "Nothing was changed" in ringrift("doctor", "--fix", *site.options).stdout


@pytest.mark.extended
@pytest.mark.parametrize("is_listening", [True, False])
def test_fix_keeps_the_socket_of_a_running_or_starting_node(site: Site, is_listening: bool) -> None:
    with closing(DirectoryLock(site.paths.lock)):
        if not is_listening:
            site.node.stop()
        result = run_json("socket", "--fix", *site.options)["socket"]
    assert result["state"] == ("ok" if is_listening else "warning")
    assert site.paths.socket.exists()


@pytest.mark.extended
def test_fix_leaves_foreign_files_alone(site: Site) -> None:
    managed = (site.paths.tls / "node.key").rename(site.directory / "managed.key")
    (site.paths.tls / "node.key").symlink_to(managed)
    managed.chmod(0o640)
    assert run_json("--fix", *site.options)["key-permissions"]["state"] == "warning"
    shared = site.directory / "shared"
    shared.mkdir()
    shared.chmod(0o777)
    run_json("data-directory", "--fix", "--data", shared)
    assert [stat.S_IMODE(path.stat().st_mode) for path in (managed, shared)] == [0o640, 0o777]


def test_failed_repair_is_reported(site: Site) -> None:
    def refuse(*_: object) -> None:
        raise OSError("read-only file system")

    (site.paths.tls / "node.key").chmod(0o644)
    site.patch.setattr(Path, "chmod", refuse)
    done = ringrift("doctor", "key-permissions", "--fix", *site.options)
    assert done.returncode == 1 and "repair failed: read-only file system" in done.stdout
