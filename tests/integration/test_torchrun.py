"""Training under torchrun on two hosts that share no files."""

import json
import shutil
import signal
import sys
from pathlib import Path

import msgspec

from ringrift.engine.config import Config
from ringrift.train.data.shards import write_shard
from ringrift.wire.job import TrainingJob, Weights
from tests.support.integration.hosts import Host, Network, wait_for
from tests.support.train.shards import play_record, shard_header


def start_ranks(hosts: list[Host], port: int) -> None:
    for rank, host in enumerate(hosts):
        host.log.write_text("")
        host.start(
            *(sys.executable, "-m", "torch.distributed.run", "--nnodes=2", "--nproc-per-node=1"),
            *(f"--node-rank={rank}", f"--master-addr={hosts[0].address}", f"--master-port={port}"),
            *("-m", "ringrift.train.together", "job.json"),
        )


def read_messages(host: Host) -> list[dict]:
    lines = host.log.read_text().split("\n")[:-1]
    return [json.loads(line) for line in lines if line.startswith('{"line"')]


def list_trained_samples(host: Host) -> list[int]:
    return [line["done"] for line in read_messages(host) if line.get("unit") == "rows"]


def finish(hosts: list[Host]) -> str:
    for host in hosts:
        host.wait_for_exit()
    return read_messages(hosts[0])[-1]["result"]["sha256"]


def test_interrupted_run_matches_the_uninterrupted_run(network: Network, tmp_path: Path) -> None:
    hosts = [network.add_host(name) for name in ("first", "second")]
    games = [play_record(Config.parse("hex8_2p"), n, seed=n, heuristic_seat=0) for n in range(20)]
    shard = write_shard(tmp_path, shard_header("hex8_2p", 0, len(games)), games)
    # Relative paths resolve to each host's own home directory.
    job = TrainingJob(
        "hex8_2p", "7" * 32, "out", (Weights(shard.sha256, "games.shard"),), new_rows=1_200,
        batch_size=32, preset="scout", checkpoint_dir="checkpoints",
    )  # fmt: skip
    for host in hosts:
        host.env["GLOO_SOCKET_IFNAME"] = "eth0"
        shutil.copy(shard.path, host.home / "games.shard")
        (host.home / "job.json").write_bytes(msgspec.json.encode(job))

    start_ranks(hosts, 29500)
    expected = finish(hosts)
    shutil.rmtree(hosts[0].home / "checkpoints")

    start_ranks(hosts, 29501)
    interrupted_at = wait_for("training starts", lambda: list_trained_samples(hosts[0]))[-1]
    hosts[1].process.send_signal(signal.SIGTERM)
    stopped = {"line": "finished", "result": None, "partial": True}
    wait_for("the job stops", lambda: stopped in read_messages(hosts[0]))
    for host in hosts:  # torchrun would wait five minutes for the other host.
        host.signal_all(signal.SIGKILL)
    assert not (hosts[1].home / "checkpoints").exists()

    start_ranks(hosts, 29502)
    assert finish(hosts) == expected
    assert list_trained_samples(hosts[0])[0] > interrupted_at
