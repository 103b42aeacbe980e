"""A real sentinel and node survive changes to their environment, or exit with a working fix."""

import shlex
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest

from ringrift.client import RefusedError
from ringrift.node.lifecycle import backup
from ringrift.wire.actions import RestartNode, SetTiming
from tests.support.node.process import NodeProcess
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.extended

RINGRIFT = str(Path(sys.executable).with_name("ringrift"))
IDLE = "[node]\ndisk_floor_bytes = 0\n[worker]\nkinds = []\n"


class CliSite(NodeProcess):
    def command(self, module: str) -> list[str]:
        options = ["--profile", "../test.toml", "--data", "../d", "--port-offset", str(self.offset)]
        return [RINGRIFT, module, *options]


@pytest.fixture
def site(monkeypatch: pytest.MonkeyPatch) -> Iterator[NodeProcess]:
    with tempfile.TemporaryDirectory(prefix="ringrift-") as directory:
        site = CliSite(Path(directory))
        site.profile.write_text(IDLE)
        cwd = Path(directory, "cwd")
        cwd.mkdir()
        (cwd / "secrets.py").write_text("raise SystemExit('imported from the working directory')")
        monkeypatch.chdir(cwd)
        yield site
        site.client.close()


def test_node_survives_environment_changes_and_preserves_its_state(
    site: NodeProcess, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One scenario, because every node start costs seconds."""
    root = site.data.parent
    with site.running("node") as sentinel:
        monkeypatch.chdir(root)
        first = site.until(lambda status: status.configs != ())
        shutil.rmtree(root / "cwd")
        for name in ("node.sock", "lock", "identity.json", "node.jsonl"):
            (site.data / name).unlink()
        site.until(lambda status: status.pid == first.pid)

        site.profile.write_text("[worker]\nslotz = 1\n")
        with pytest.raises(RefusedError, match="slotz"):
            site.act(RestartNode(node=first.node_id))
        site.act(SetTiming(timing="lan"))
        site.until(lambda status: "restart_postponed" in {it.kind for it in status.problems})
        psutil.Process(first.pid).kill()
        deadline = time.monotonic() + DEADLINE_S
        while "slotz" not in (site.data / "sentinel.jsonl").read_text():
            assert sentinel.poll() is None
            assert time.monotonic() < deadline
            time.sleep(0.1)
        site.profile.write_text(IDLE)
        second = site.until(lambda status: status.pid != first.pid and status.configs != ())
        assert second.cluster == first.cluster

        shutil.rmtree(site.data / "log")
        assert sentinel.wait(DEADLINE_S) == 2
    (snapshot,) = site.data.glob("rescue-*.snap")
    assert backup.load(snapshot).state.index >= second.applied_index
    lines = (root / "stderr").read_text().splitlines()
    message = [line for line in lines if line.startswith("ringrift: ")][-1]
    arguments = shlex.split(message.rpartition(": ringrift ")[2])
    subprocess.run([RINGRIFT, *arguments], check=True, timeout=DEADLINE_S)
