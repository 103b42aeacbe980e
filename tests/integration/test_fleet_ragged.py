"""Rollouts over real sshd while workers are absent or sick, and the operator's machine vanishes.

The tests share one cluster and run in order.
"""

import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.integration.fleet_checks import (
    NAMES,
    VOTERS,
    list_upgraded,
    wait_for_new_games,
    wait_until_ready,
)
from tests.support.integration.hosts import RINGRIFT, wait_for
from tests.support.integration.servers import VOTER, WORKER, Servers, open_servers
from tests.support.integration.wheels import ROOT, build_wheel, modify_wheel

IDLE = {"profile": "voter"}
HOSTS = {**dict.fromkeys(VOTERS, VOTER), "worker": WORKER, "absent": IDLE, "sick": IDLE}
LISTS_A_DEAD_GPU = '#!/bin/sh\necho "0, GPU-1, 580.65.06, 9.0"\n'
CATCH_UP_TIMEOUT_S = 600.0

# A node can stop between `Server.is_listening` and the connection.
pytestmark = pytest.mark.filterwarnings("ignore:unclosed <socket:ResourceWarning")


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build_wheel(ROOT, tmp_path_factory.mktemp("wheels"))


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory, wheel: Path) -> Iterator[Servers]:
    with open_servers(tmp_path_factory.mktemp("consoles"), list(HOSTS)) as servers:
        servers.write_inventory(HOSTS)
        servers.fleet("deploy", "--source", wheel)
        wait_for_new_games(servers["voter1"])
        yield servers


def runs_next(servers: Servers, name: str) -> bool:
    status = servers[name].status()
    return status is not None and status.build.endswith("+next")


def test_second_machine_finishes_the_upgrade(
    record_property, servers: Servers, wheel: Path
) -> None:
    newer = modify_wheel(wheel, "next", {})
    for name in ("absent", "sick"):
        servers[name].power_off()
    servers["sick"].write_system_file("usr/local/bin/nvidia-smi", LISTS_A_DEAD_GPU, 0o755)
    servers["sick"].power_on()
    wait_until_ready(servers["sick"])
    with servers.spawn(RINGRIFT, "fleet", "upgrade", newer) as process:
        for line in process.stderr:
            print(line, end="")
            if line.startswith("voter") and "leading on trial" in line:
                break
        servers.replace_operator("second")
    cut_at, log, takeover_s = time.monotonic(), "", float("inf")

    with servers.spawn(RINGRIFT, "fleet", "upgrade", newer) as process:
        for line in process.stderr:
            log += line
            if "checking the interrupted switch" in line:
                takeover_s = time.monotonic() - cut_at
    print(f"{log}The second machine continued after {takeover_s:.0f} s")

    record_property("takeover_s", takeover_s)
    assert "checking the interrupted switch" in log
    assert "`ringrift fleet upgrade` of " in log
    assert (process.returncode, sorted(list_upgraded(log))) == (1, [*VOTERS])
    assert [name for name in HOSTS if runs_next(servers, name)] == [*NAMES]


def test_absent_worker_catches_up_under_the_watcher(servers: Servers) -> None:
    servers["absent"].power_on()
    wait_until_ready(servers["absent"])
    assert servers.fleet("status", code=1)["stragglers"] == ["absent", "sick"]

    def list_problems() -> set[str]:
        return {problem.kind for problem in servers["voter1"].status().problems}

    with servers.spawn(RINGRIFT, "fleet", "watch") as process:
        try:
            wait_for("the upgrade", lambda: runs_next(servers, "absent"), CATCH_UP_TIMEOUT_S)
            wait_for(
                "the report of the sick worker",
                lambda: "watch_host_outdated" in list_problems(),
                CATCH_UP_TIMEOUT_S,
            )
        finally:
            process.terminate()
            print(process.stderr.read())
    assert servers.fleet("status", code=1)["stragglers"] == ["sick"]
