"""Commands wait for a starting node, and `init` and `join` restart a running one."""

import re
import tempfile
from contextlib import ExitStack
from pathlib import Path
from unittest.mock import Mock

import pytest

from ringrift.ops import cluster_setup, local_node
from ringrift.settings.location.locate import Need
from tests.support.cli import ringrift as run_cli
from tests.support.node.process_cluster import Cluster, ringrift
from tests.support.waiting import wait_until


def test_wait_outlasts_the_moment_in_which_the_process_is_invisible(monkeypatch):
    is_expected = Mock(side_effect=[True, False, True, False, False])
    monkeypatch.setattr(local_node, "is_node_expected", is_expected)
    monkeypatch.setattr(local_node, "POLL_INTERVAL_S", 0)
    local_node.await_starting_node(None, Path("/nonexistent"), Need.NODE, Mock())
    assert is_expected.call_count == 5


@pytest.mark.parametrize(
    "arguments", [["123"], ["--deny"], ["1111 2222 3333", "--deny", "--role", "voter"]]
)
def test_admit_rejects_invalid_arguments(arguments):
    assert run_cli("admit", *arguments, "--data", "/nonexistent").returncode == 2


@pytest.mark.extended
def test_two_running_nodes_form_a_cluster():
    with tempfile.TemporaryDirectory(prefix="rr-") as directory, ExitStack() as stack:
        cluster = Cluster(Path(directory), stack)
        for site in cluster.sites.values():
            stack.enter_context(site.client)
        first, second, _ = cluster.sites.values()
        cluster.start("first")
        cluster.start("second")
        ringrift("tui", "--once", "--data", first.data)
        alone = first.until(lambda status: any(config.games for config in status.configs))
        ringrift("init", "--data", first.data, "--root", Path(directory, "root.pem"))
        assert first.status().configs[0].games >= alone.configs[0].games

        def approve(_):
            code = re.search(r"Code: (\S+)", user.note.call_args.args[0])[1]
            wait_until(lambda: code in ringrift("admit", "--data", first.data))
            ringrift("admit", code, "--role", "voter", "--data", first.data)
            return "y"

        user = Mock(ask=approve)
        address = f"127.0.0.1:{8775 + first.offset}"
        cluster_setup.request_admission(None, second.data, None, address, user)
        second.until(lambda status: (status.cluster, status.voters_alive) == (alone.cluster, 2))
