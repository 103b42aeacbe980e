"""Offline self-play and shutdown without a quorum, with real node processes and fake jobs."""

import signal

import pytest

from ringrift.wire.views import StatusView
from tests.support.node.process import NodeProcess, games, is_gone
from tests.support.node.process_cluster import SETTINGS, Cluster, cluster, is_converged
from tests.support.waiting import DEADLINE_S, wait_until

pytestmark = pytest.mark.extended

# Disable training, because a node cannot play offline with a model that it has not downloaded.
SELFPLAY_ONLY = SETTINGS.replace("[worker]", "[worker]\noffline_selfplay_after_s = 1").replace(
    "min_new_samples = 320", "min_new_samples = 1000000\nfit_most_rows = 1000000"
)


def list_pending_shards(site: NodeProcess) -> set[str]:
    """Return the offline self-play shards that have not been registered yet."""
    return {path.stem for path in site.data.glob("work/0-*/out/*.shard")}


def get_offline_status(status: StatusView) -> str:
    return next(loop.reason for loop in status.loops if loop.name == "autonomy")


def kill_all(nodes: Cluster) -> None:
    """Kill every node and its sentinel, as in a power failure."""
    pids = [status.pid for status in nodes.until(is_converged).values()]
    nodes.stack.pop_all().close()
    wait_until(lambda: all(map(is_gone, pids)))


def test_node_without_quorum_plays_offline_and_submits_games_later() -> None:
    with cluster() as nodes:
        for site in nodes.sites.values():
            site.profile.write_text(SELFPLAY_ONLY)
        nodes.found()
        nodes.until(lambda t: games(t["third"]) > 0)
        kill_all(nodes)

        # A voter that starts alone uses its local log without knowing which entries are committed.
        survivor = nodes.sites["third"]
        # A shutdown that waited out this grace period for a leader would miss its deadline.
        grace = f"[worker]\nstop_grace_s = {10 * DEADLINE_S}"
        survivor.profile.write_text(SELFPLAY_ONLY.replace("[worker]", grace))
        with survivor.running("ringrift.node") as node:
            survivor.until(lambda s: s.leader_id is None and "hex8_2p" in get_offline_status(s))
            survivor.until(lambda _: len(list_pending_shards(survivor)) >= 4)
            node.send_signal(signal.SIGTERM)
            assert node.wait(DEADLINE_S) == 0
        survivor.profile.write_text(SELFPLAY_ONLY)
        kept = list_pending_shards(survivor)
        assert len(kept) >= 4

        for name in nodes.sites:
            nodes.start(name)
        before = games(nodes.until(is_converged)["third"])
        survivor.until(lambda s: not kept & list_pending_shards(survivor) and games(s) > before)
        survivor.until(lambda s: "has a leader" in get_offline_status(s))
