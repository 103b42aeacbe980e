"""The sentinel serves `/ready` and `/metrics` while its node is hung or down."""

import os
import signal
import tempfile
import time
from contextlib import suppress
from pathlib import Path

import httpx
import pytest

from tests.support.node.process import NodeProcess
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.extended


def wait_for_reason(client: httpx.Client, reason: str) -> tuple[int, dict[str, float]]:
    """Wait for a readiness reason, and return the HTTP status and the metrics at that time."""
    deadline = time.monotonic() + DEADLINE_S
    while True:
        with suppress(httpx.ConnectError):
            ready, metrics, again = map(client.get, ("/ready", "/metrics", "/ready"))
            if ready.json()["reason"] == again.json()["reason"] == reason:
                lines = (line.split() for line in metrics.text.splitlines() if line[0] != "#")
                prefix = "ringrift_sentinel_"
                return ready.status_code, {k.removeprefix(prefix): float(v) for k, v in lines}
        assert time.monotonic() < deadline, f"timed out waiting for {reason}"
        time.sleep(0.05)


def test_sentinel_reports_a_hung_and_a_dead_node() -> None:
    with tempfile.TemporaryDirectory(prefix="rr-") as directory:
        site = NodeProcess(Path(directory))
        client = httpx.Client(
            base_url=f"http://127.0.0.1:{8790 + site.offset}", timeout=DEADLINE_S, trust_env=False
        )
        with site.client, client, site.running("ringrift.node.lifecycle.sentinel"):
            status, metrics = wait_for_reason(client, "ready")
            assert (status, metrics["node_ready"], metrics["restarts_total"]) == (200, 1, 0)

            pid = site.sentinel()["node_pid"]
            os.kill(pid, signal.SIGSTOP)
            site.profile.write_text("[invalid]")
            try:
                hung = wait_for_reason(client, "unresponsive")
            finally:
                os.kill(pid, signal.SIGKILL)
            expected = {"node_ready": 0, "node_responding": 0, "restarts_total": 0}
            assert hung == (503, expected | {"node_running": 1})

            # The node stays down, because its next start fails on the invalid profile.
            assert wait_for_reason(client, "down")[0] == 503
