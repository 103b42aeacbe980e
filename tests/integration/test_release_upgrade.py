"""The documented upgrades from releases, on three voters that train with default settings."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

import pytest

from ringrift import __version__
from ringrift.client import Client
from ringrift.cluster.state.formats import MIN_WORKING_FORMAT, NEWEST
from tests.support.integration.fleet_checks import (
    JOB_TIMEOUT_S,
    VOTERS,
    check_games_are_kept,
    find_leader,
    list_upgraded,
    read_builds,
    wait_for_new_games,
    wait_until_ready,
)
from tests.support.integration.hosts import RINGRIFT, wait_for
from tests.support.integration.root_tree import DEBIAN_PYTHON, PYTHON
from tests.support.integration.servers import (
    INSTALL_ENV,
    NODE_ENV,
    SETTINGS,
    SHARED,
    VOTER,
    WORKER,
    Server,
    Servers,
    open_servers,
)
from tests.support.integration.wheels import ROOT, build_wheel, export_commit
from tests.support.released.releases import RELEASES

HOSTS = {"voter1": {**WORKER, "role": "voter"}, "voter2": VOTER, "voter3": VOTER}
RELEASED_SETTINGS = {section: SETTINGS[section] for section in ("discovery", "node")}


class Release(NamedTuple):
    commit: str
    format: int


UPGRADES = [Release(*each) for each in RELEASES.items() if MIN_WORKING_FORMAT <= each[1] < NEWEST]


@pytest.fixture
def servers(tmp_path: Path) -> Iterator[Servers]:
    with open_servers(tmp_path, VOTERS) as servers:
        yield servers


@pytest.fixture(scope="module", params=UPGRADES, ids=lambda release: release.commit)
def release(request: pytest.FixtureRequest) -> Release:
    return request.param


@pytest.fixture(scope="module")
def old_source(release: Release, tmp_path_factory: pytest.TempPathFactory) -> Path:
    return export_commit(release.commit, tmp_path_factory.mktemp("source"))


@pytest.fixture(scope="module")
def old_wheel(old_source: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build_wheel(old_source, tmp_path_factory.mktemp("old"))


@pytest.fixture(scope="module")
def new_wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build_wheel(ROOT, tmp_path_factory.mktemp("new"))


def read_versions(servers: Servers) -> set[str]:
    return {build.partition("+")[0] for build in read_builds(servers)}


def find_promoted_models(server: Server) -> set[str]:
    return {model.sha256 for model in server.state().models.rows.values() if model.promoted}


def read_curve(server: Server) -> set[tuple[str, int]]:
    """Return the model and the games of each point. Further matches move the ratings."""
    with Client(server.data / "node.sock") as client:
        return {(point.sha256, point.games) for point in client.elo_curve()}


def wait_for_new_model(server: Server) -> None:
    before = set(server.state().models.rows)
    wait_for("a new model", lambda: server.state().models.rows.keys() - before, JOB_TIMEOUT_S)


@contextmanager
def check_training_continues(servers: Servers, release: Release, old_wheel: Path) -> Iterator[None]:
    """Check that the upgraded cluster keeps its games, models, titles and curves, and trains."""
    first = servers["voter1"]
    wait_for_new_model(first)
    champions = wait_for("a champion", lambda: find_promoted_models(first), JOB_TIMEOUT_S)
    curve = wait_for("a rated model", lambda: read_curve(first), JOB_TIMEOUT_S)
    assert read_versions(servers) == {old_wheel.name.split("-")[1]}
    assert first.status().active_format == release.format
    models = set(first.state().models.rows)
    configs = set(first.state().configs.rows)
    with check_games_are_kept(servers):
        yield
        wait_for("the new format", lambda: first.status().active_format == NEWEST)
        wait_for_new_games(first)
        wait_for_new_model(first)
    assert read_versions(servers) == {__version__}
    assert first.state().models.rows.keys() > models
    assert find_promoted_models(first) >= champions
    assert all(row.champion and row.cpu_champion for row in first.state().configs.rows.values())
    assert read_curve(first) >= curve
    assert first.state().configs.rows.keys() == configs
    assert [problem for problem in first.status().problems if problem.severity == "problem"] == []


def test_fleet_that_the_release_deployed_is_upgraded(
    servers: Servers, release: Release, old_source: Path, old_wheel: Path, new_wheel: Path
) -> None:
    servers.write_inventory(HOSTS, settings=RELEASED_SETTINGS)
    old_program = ("env", f"PYTHONPATH={old_source}", RINGRIFT)
    result = servers.run(*old_program, "fleet", "deploy", "--source", old_wheel)
    assert result.returncode == 0, result.stderr

    with check_training_continues(servers, release, old_wheel):
        assert not servers.fleet("upgrade", new_wheel, "--dry-run")["changed"]
        assert sorted(list_upgraded(servers.fleet("upgrade", new_wheel)["log"])) == [*VOTERS]
        assert servers.fleet("status")["format"] == release.format
        servers.fleet("finalize")
    assert not servers.fleet("deploy")["changed"]


def test_nodes_are_upgraded_manually(
    servers: Servers, release: Release, old_wheel: Path, new_wheel: Path
) -> None:
    def install(server: Server, wheel: Path, python: str) -> None:
        # The hosts share a mount and a Python version, so one host's uv serves them all.
        shutil.copy(wheel, servers.shared)
        venv = f"{SHARED}/{server.name}/venv"
        script = f"uv venv -q --clear -p {python} {venv} && uv pip install -q -p {venv}"
        servers["voter1"].ssh(f"{script} {SHARED}/{wheel.name}", env=INSTALL_ENV)

    def run(server: Server, arguments: str) -> str:
        return server.ssh(f"setsid -w venv/bin/ringrift {arguments}", env=NODE_ENV).stdout.strip()

    def start(server: Server) -> None:
        run(server, f"node --profile {HOSTS[server.name]['profile']} </dev/null >>node.log 2>&1 &")
        wait_until_ready(server)

    first = servers["voter1"]
    for server in servers:
        install(server, old_wheel, DEBIAN_PYTHON)
        if server is first:
            run(first, "init --root root.pem")
        else:
            run(server, f"join {run(first, 'token create --role voter')}")
        start(server)
    wait_for("three voters", lambda: len(first.status().voters) == 3)

    with check_training_continues(servers, release, old_wheel):
        run(first, "operator snapshot save before-upgrade.snap")
        leader = find_leader(servers)
        for server in sorted(servers, key=lambda server: server.name == leader):
            run(server, "drain")
            run(server, "stop")
            install(server, new_wheel, PYTHON)
            start(server)
            run(server, "undrain")
            wait_until_ready(*servers)
