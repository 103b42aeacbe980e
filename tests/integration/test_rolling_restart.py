"""The format hold, rolling restarts and fleet reports on real nodes. Needs no root."""

import itertools
import json
import os
import subprocess
import threading
import time
from contextlib import closing, contextmanager

from ringrift.client import Client, ClientError
from ringrift.cluster.state import formats
from ringrift.wire.actions import ResetCircuits
from ringrift.wire.fleet import Finding, FleetReport, Instance
from tests.integration import test_mixed_versions as mixed
from tests.integration.test_mixed_versions import RELEASE_FORMAT, Operator
from tests.support.integration.mixed_cluster import TIMEOUT_S, Cluster

directory, old, new = mixed.directory, mixed.old, mixed.new


def count_games(cluster: Cluster) -> int:
    return cluster.state("a").shards.totals_for(mixed.CONFIG).games


def play(operator: Operator) -> None:
    """Run the worker until the cluster has more games and a newer champion."""
    cluster, start = operator.cluster, operator.state().index
    operator.run("undrain worker")
    cluster.wait_for(
        "a new champion",
        lambda _: any(
            model.promoted and model.index > start
            for model in operator.state().models.for_config(mixed.CONFIG)
        ),
    )
    operator.run("drain worker")


def test_held_cluster_can_be_downgraded_and_finalizes_without_a_restart(directory, old, new):
    with closing(Cluster(directory)) as cluster:
        cluster.add("a", old, "voter")
        cluster.add("b", old, "voter", via="a")
        cluster.add("worker", old, "node", via="a")
        cluster.wait_for("two voters", lambda status: len(status.voters) == 2)
        build = new.output("--version").split()[0]
        holds = [node.data / "format-hold" for node in cluster.nodes.values()]

        def install_everywhere(build_to_install) -> None:
            for name in ("worker", "b", "a"):
                cluster.reinstall(name, build_to_install)

        for hold in holds:
            hold.write_text(f"{build}\n")
        install_everywhere(new)
        cluster.wait_for("three holds", lambda status: len(status.upgrade.held_by) == 3)
        play(Operator(cluster, new, "a"))
        for status in cluster.poll().values():
            assert (status.active_format, status.upgrade.upgraded) == (RELEASE_FORMAT, 3)
        snapshot = directory / "held.snap"
        new.output(f"operator snapshot save {snapshot} {cluster.nodes['a'].flags}")
        old.output(f"operator snapshot inspect {snapshot}")

        games = count_games(cluster)
        install_everywhere(old)
        play(Operator(cluster, old, "a"))
        assert count_games(cluster) > games
        cluster.wait_for("no failing loops", lambda s: all(x.healthy is not False for x in s.loops))

        install_everywhere(new)
        pids = [status.pid for status in cluster.poll().values()]
        for hold in holds:
            assert cluster.state("a").parameters.current.format == RELEASE_FORMAT
            hold.unlink()
            cluster.compare_digests()
        cluster.wait_for(
            "the newest format", lambda s: s.active_format == formats.NEWEST and s.upgrade is None
        )
        assert [status.pid for status in cluster.poll().values()] == pids


def test_code_too_old_for_the_state_exits_2(directory, new):
    with closing(Cluster(directory)) as cluster:
        cluster.add("a", new, "voter")
        cluster.add("worker", new, "node", via="a")
        cluster.wait_for("the newest format", lambda s: s.active_format == formats.NEWEST)
        for name in ("worker", "a"):
            node = cluster.nodes[name]
            node.stop()
            python, _, _, *arguments = node.command("ringrift.node")
            program = (
                "import sys; from ringrift.cluster.state import formats; formats.NEWEST -= 1; "
                "from ringrift.node.__main__ import main; sys.exit(main(sys.argv[1:]))"
            )
            process = new.spawn([python, "-c", program, *arguments], stderr=subprocess.PIPE)
            try:
                error = process.communicate(timeout=TIMEOUT_S)[1].decode()
            finally:
                process.kill()
            assert process.returncode == 2, error
            assert "Upgrade ringrift" in error.splitlines()[-1]


@contextmanager
def record_writes(cluster: Cluster):
    """Commit actions continuously through every voter, and yield the times of the commits."""
    committed, done = list[float](), threading.Event()

    def write(node) -> None:
        with Client(node.data / "node.sock") as client:
            while not done.wait(0.25):
                try:
                    client.act(ResetCircuits(node="worker"))
                except ClientError:
                    continue
                committed.append(time.time())

    writers = [threading.Thread(target=write, args=(cluster.nodes[name],)) for name in "abc"]
    for writer in writers:
        writer.start()
    try:
        yield committed
    finally:
        done.set()
        for writer in writers:
            writer.join()


def test_restart_all_keeps_the_quorum_and_fleet_reports_reach_every_node(
    record_property, directory, new
):
    with closing(Cluster(directory)) as cluster:
        cluster.add("a", new, "voter")
        for name, role in (("b", "voter"), ("c", "voter"), ("worker", "node")):
            cluster.add(name, new, role, via="a")
        cluster.wait_for("three voters", lambda status: len(status.voters) == 3)
        cluster.wait_for("readiness", lambda s: all(n.readiness == "ready" for n in s.nodes))
        before = cluster.poll()
        ids = {name: status.node_id for name, status in before.items()}
        flags, leader = cluster.nodes["a"].flags, before["a"].leader_id
        new.output(f"drain worker {flags}")

        with record_writes(cluster) as committed:
            result = json.loads(new.output(f"restart --all --json {flags}"))
        assert (result["restarted"][0], result["restarted"][-1]) == (ids["worker"], leader)
        cluster.wait_until_connected()
        assert all(status.pid != before[name].pid for name, status in cluster.poll().items())
        pause_s, at = max(
            (end - start, start) for start, end in itertools.pairwise(sorted(committed))
        )
        print(f"Longest pause: {pause_s:.2f} s at {time.ctime(at)}, load {os.getloadavg()[0]:.1f}")
        print(
            new.output(f"events --match leader {flags}"),
            new.output(f"events --match restart {flags}"),
            sep="\n",
        )

        report = FleetReport(
            "test",
            ttl_s=15,
            instances=(Instance("runpod", "pod-1", ids["worker"], 0.44),),
            findings=(Finding("instance_not_joined", "pod-2 has not joined", "it is new"),),
        )
        cluster.nodes["b"].client.report_fleet(report)

        def shows_report(status) -> bool:
            return any(problem.kind == "instance_not_joined" for problem in status.problems)

        cluster.wait_for("the report", lambda s: shows_report(s) and s.cost.per_hour == 0.44)
        print(new.output(f"members {flags}"))
        cluster.wait_for("its expiry", lambda s: not shows_report(s) and s.cost is None)

        stopped = cluster.nodes.pop("c")
        stopped.stop()
        stopped.client.close()
        cluster.wait_for("the outage", lambda status: status.voters_alive == 2)
        pids = [status.pid for status in cluster.poll().values()]
        refused = new.run(f"restart --all --yes {flags}")
        print(refused.stderr)
        assert (refused.code, refused.actions) == (1, [])
        assert [status.pid for status in cluster.poll().values()] == pids
        record_property("restart_pause_s", pause_s)


def test_idle_ephemeral_worker_leaves_with_its_games_registered(directory, new):
    with closing(Cluster(directory)) as cluster:
        cluster.add("a", new, "voter")
        cluster.add("worker", new, "node", via="a")
        worker = cluster.nodes["worker"]
        worker.stop()
        profile = worker.profile.read_text().replace("[worker]", "[worker]\nexit_when_idle_s = 8.0")
        worker.profile.write_text(profile)
        games = count_games(cluster)
        worker.start()
        cluster.wait_for("more games", lambda _: count_games(cluster) > games)
        new.output(f"pause {mixed.CONFIG} {cluster.nodes['a'].flags}")
        assert worker.process.wait(TIMEOUT_S) == 0
        state = cluster.state("a")
        (voter,) = state.members.nodes()
        assert all(voter.id in file.holders for file in state.needed_files())
