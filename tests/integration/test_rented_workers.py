"""Workers behind firewalls and proxies contribute to training and stop without losing files."""

import json
import shutil
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.integration.cluster import (
    DROP_NEW_CONNECTIONS,
    PROXY_PASSWORD,
    Cluster,
    data_directory,
    has_intact_file,
    use_fake_jobs,
)
from tests.support.integration.hosts import RINGRIFT, Network, wait_for

CONFIG = "hex8_2p"
TRAINING_TIMEOUT_S = 1800.0


@pytest.fixture
def cluster(network: Network, tmp_path: Path) -> Iterator[Cluster]:
    yield Cluster(network)
    for log in tmp_path.glob("*.log"):
        if "proxy" not in log.name:
            assert PROXY_PASSWORD not in log.read_text()
            assert "Traceback" not in log.read_text(), log


@pytest.mark.parametrize("proxy", [None, "http", "socks5"], ids=["direct", "http", "socks5"])
def test_worker_trains_a_champion_and_is_replaced(cluster: Cluster, proxy: str | None) -> None:
    cluster.configure(games_per_shard=32, evaluation_simulations=8, evaluation_share=0.5)
    worker = cluster.add_rented_host("worker", proxy)
    cluster.start_worker(worker)
    wait_for("the worker uses relays", lambda: cluster.uses_relays(worker))
    wait_for(
        "a champion", lambda: cluster.state().configs.rows[CONFIG].champion, TRAINING_TIMEOUT_S
    )

    worker.terminate()
    assert not (data_directory(worker) / "stranded.json").exists()
    shutil.rmtree(worker.home)
    wait_for("the worker leaves", lambda: not cluster.member(worker), 10)
    assert cluster.files_missing_from_voters() == []
    before = cluster.state()

    replacement = cluster.add_rented_host("replacement", proxy)
    cluster.start_worker(replacement)
    wait_for(
        "the replacement continues from an existing model",
        lambda: any(
            model.sha256 not in before.models.rows and model.parent in before.models.rows
            for model in cluster.state().models.rows.values()
        ),
        TRAINING_TIMEOUT_S,
    )
    replacement.terminate()
    assert cluster.state().shards.rows.keys() >= before.shards.rows.keys()
    assert any(has_intact_file(replacement, sha256) for sha256 in before.shards.rows)
    assert cluster.files_missing_from_voters() == []


def test_two_firewalled_workers_use_each_others_files(cluster: Cluster) -> None:
    player, trainer = (
        cluster.add_rented_host("player", "http"),
        cluster.add_rented_host("trainer", "socks5"),
    )
    use_fake_jobs(player, "selfplay,evaluation")
    use_fake_jobs(trainer, "training")
    cluster.start_worker(player)
    cluster.start_worker(trainer)
    champion = wait_for("a champion", lambda: cluster.state().configs.rows[CONFIG].champion)
    assert has_intact_file(player, champion)

    operator = cluster.add_rented_host("operator", "http")
    operator.run(RINGRIFT, "join", cluster.command("token", "create", "--role", "operator"))
    url = f"https://{cluster.voters[1].address}:8775"
    assert "trainer" in operator.run(RINGRIFT, "members", "--url", url)

    nodes = [*cluster.voters, player, trainer]
    for node in nodes:
        node.process.terminate()
    wait_for("the cluster stops", lambda: all(node.process.poll() == 0 for node in nodes), 20)


def test_reachability_follows_the_firewall_and_stranded_files_are_recovered(
    cluster: Cluster,
) -> None:
    cluster.token = cluster.command("token", "create", "--role", "node")  # Not ephemeral.
    worker = cluster.network.add_host("worker")
    use_fake_jobs(worker, "selfplay")
    worker.env["RINGRIFT_WORKER_STOP_GRACE_S"] = "10"
    cluster.start_worker(worker)
    wait_for("games", lambda: cluster.state().shards.rows)

    worker.firewall(DROP_NEW_CONNECTIONS)
    wait_for("the worker uses relays", lambda: cluster.uses_relays(worker))
    wait_for("earlier files are uploaded", lambda: not cluster.files_missing_from_voters())
    worker.firewall()
    wait_for("the worker is reachable", lambda: not cluster.uses_relays(worker))

    # Established peer links survive, but no file can be fetched or uploaded.
    worker.firewall(DROP_NEW_CONNECTIONS, DROP_NEW_CONNECTIONS)
    wait_for("sole copies", lambda: len(cluster.files_missing_from_voters()) > 1)
    worker.terminate()
    report = data_directory(worker) / "stranded.json"
    stranded = json.loads(report.read_text())["files"]
    assert stranded and all(Path(file["path"]).is_file() for file in stranded)
    assert set(cluster.files_missing_from_voters()) <= {file["sha256"] for file in stranded}

    worker.firewall()
    worker.start(RINGRIFT, "node", "--data", data_directory(worker))
    wait_for("stranded files are replicated", lambda: not cluster.files_missing_from_voters())
    wait_for("a new sole copy", cluster.files_missing_from_voters)
    worker.terminate()
    assert cluster.files_missing_from_voters() == []
    assert not report.exists()


def test_departed_workers_can_return(cluster: Cluster) -> None:
    cluster.configure(ephemeral_timeout_s=30)
    workers = [cluster.network.add_host("reachable"), cluster.add_rented_host("firewalled")]

    def wait_for_new_games() -> None:
        index = cluster.state().index
        wait_for("both workers are members", lambda: all(map(cluster.member, workers)))
        wait_for(
            "both workers submit games",
            lambda: (
                len({s.maker for s in cluster.state().shards.rows.values() if s.index > index}) == 2
            ),
        )

    def wait_for_departure() -> None:
        wait_for("both workers have left", lambda: not any(map(cluster.member, workers)))

    for worker in workers:
        use_fake_jobs(worker, "selfplay")
        cluster.start_worker(worker)
    wait_for_new_games()

    for worker in workers:
        worker.terminate()
    wait_for_departure()
    for worker in workers:
        cluster.start_worker(worker)
    wait_for_new_games()

    workers[0].signal_all(signal.SIGSTOP)
    workers[1].firewall("drop", "drop")
    wait_for_departure()
    workers[0].signal_all(signal.SIGCONT)
    workers[1].firewall(DROP_NEW_CONNECTIONS)
    wait_for_new_games()
    assert len(cluster.state().members.rows) == 5
