"""Nodes and CLIs of the previous release and of this checkout work together in one cluster."""

import hashlib
import itertools
import re
import tempfile
import typing
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import pytest

from ringrift import __version__
from ringrift.base.errors import UserError
from ringrift.client import RefusedError
from ringrift.cluster.state import formats
from ringrift.ops import Reporter
from ringrift.ops.cluster_setup import request_admission
from ringrift.wire.actions import (
    ActionRequest,
    ResetCircuits,
    RestartNode,
    SetNodeMode,
    ShareSettings,
)
from tests.support.integration.mixed_cluster import Build, Cluster
from tests.support.integration.wheels import export_commit
from tests.support.paths import ROOT

RELEASE = "f581561"
RELEASE_FORMAT = 18
RELEASE_VERSION = "0.6.0+unknown"
"""An exported source tree does not know its commit."""
CONFIG = "hex8_2p"
IMPORTABLE = ROOT / "tests/released/learn"
WORKERS = ("old-worker", "new-worker")
ALL_ACTIONS = {action.__name__ for action in typing.get_args(ActionRequest)}
UNREACHABLE_ACTIONS = {"RecordAction", "ReleaseNode"}
"""`test_fleet_operations.py` and `tests/node/test_panel_process.py` run these successfully.

Only `fleet watch` records actions. Only a panel quarantines a node, and needs over two workers.
"""
ONE_TIME_ACTIONS = {"ApproveJoin", "DenyJoin", "TransferModel"}
READ_COMMANDS = (
    "status",
    "members",
    "events",
    "audit",
    "circuits",
    "feedback",
    "work list",
    "config show",
    "config history",
    "operator raft list",
    "tui --once",
)


@pytest.fixture
def directory() -> Iterator[Path]:
    # `tmp_path` can be too long for a Unix socket.
    with tempfile.TemporaryDirectory(prefix="rr-") as path:
        yield Path(path)


@pytest.fixture
def old(directory: Path) -> Iterator[Build]:
    with closing(Build("old", export_commit(RELEASE, directory), directory)) as build:
        assert build.output("--version").startswith(RELEASE_VERSION)
        yield build


@pytest.fixture
def new(directory: Path) -> Iterator[Build]:
    with closing(Build("new", ROOT, directory)) as build:
        assert build.output("--version").startswith(__version__)
        yield build


@pytest.fixture
def cluster(directory: Path, old: Build, new: Build) -> Iterator[Cluster]:
    with closing(Cluster(directory)) as cluster:
        cluster.add("old", old, "voter")
        cluster.wait_for("the release's format", lambda _: active_format(cluster) == RELEASE_FORMAT)
        cluster.add("new", new, "voter", via="old")
        cluster.add("third", old, "voter", via="old")
        cluster.add("old-worker", old, "node", via="new")
        cluster.add("new-worker", new, "node", via="old")
        cluster.wait_for("three voters", lambda status: len(status.voters) == 3)
        for name, status in cluster.poll().items():
            assert (status.build == RELEASE_VERSION) == (cluster.nodes[name].build is old)
        yield cluster


def active_format(cluster: Cluster) -> int:
    return cluster.state("old").parameters.current.format


class Operator:
    """Runs one build's CLI against one node, and compares all digests after every command."""

    def __init__(self, cluster: Cluster, cli: Build, node: str) -> None:
        self.cluster, self.cli, self.node = cluster, cli, cluster.nodes[node]
        self.accepted: set[str] = set()
        self.refused: set[str] = set()

    def run(self, command: str, codes: tuple[int, ...] = (0,)) -> str:
        result = self.cli.run(f"{command} {self.node.flags}")
        print(f"{self.cli.name} CLI, {self.node.name} node: {command}: {result}")
        assert result.code in codes, (command, result)
        (self.refused if result.code else self.accepted).update(result.actions)
        self.cluster.compare_digests()
        return (result.stderr if result.code else result.stdout).strip()

    def expect_refusal(self, command: str) -> str:
        return self.run(command, codes=(1, 2))

    def expect_api_refusal(self, action: ActionRequest, status: int) -> None:
        """Send the node an invalid action that the CLI would have rejected by itself."""
        with pytest.raises(RefusedError) as refusal:
            self.node.client.act(action)
        assert refusal.value.status == status
        self.refused.add(type(action).__name__)
        self.cluster.compare_digests()

    def queue(self, command: str) -> str:
        """Run a command that queues a work item, and return the item's ID."""
        return re.search(r"#(\d+)", self.run(command))[1]

    def state(self):
        return self.cluster.state(self.node.name)


def elect(operator: Operator, name: str) -> None:
    node_id = operator.cluster.nodes[name].status().node_id
    operator.run(f"operator raft transfer {name}")
    operator.cluster.wait_for(f"{name} to lead", lambda status: status.leader_id == node_id)


def train_champion(operator: Operator) -> None:
    """Run both workers until each has registered games and a new model is promoted."""
    cluster, start = operator.cluster, operator.state().index

    def finished(_) -> bool:
        state = operator.state()
        makers = {shard.maker for shard in state.shards.rows.values() if shard.index > start}
        promoted = any(
            model.promoted and model.index > start for model in state.models.for_config(CONFIG)
        )
        return promoted and len(makers) == len(WORKERS)

    for worker in WORKERS:
        operator.run(f"undrain {worker}")
    try:
        cluster.wait_for("a new champion", finished)
    except AssertionError:
        for command in ("status", "health", "work list"):
            print(operator.cli.run(f"{command} {operator.node.flags}").stdout)
        raise
    for worker in WORKERS:
        operator.run(f"drain {worker}")


def exercise_reads(operator: Operator, serial: int) -> None:
    cli, flags = operator.cli, operator.node.flags
    for options in (flags, f"--json {flags}"):
        for command in READ_COMMANDS:
            assert cli.output(f"{command} {options}")
        # The exit code reflects cluster health, which drained workers lower.
        health = cli.run(f"health {options}")
        assert health.stdout and not health.stderr, health
    if cli.name == "new" or active_format(operator.cluster) == RELEASE_FORMAT:
        snapshot = operator.cluster.directory / f"{serial}.snap"
        cli.output(f"operator snapshot save {snapshot} {flags}")
        cli.output(f"operator snapshot inspect {snapshot}")


def exercise_nodes(operator: Operator, serial: int) -> None:
    cluster, worker = operator.cluster, WORKERS[serial % 2]
    operator.run("drain third --deadline 5m")
    operator.run("undrain third")
    operator.run(f"circuits reset {worker}")
    operator.run("operator timing lan")
    operator.expect_refusal(f"operator raft transfer {worker}")
    operator.expect_refusal(f"operator release {worker}")
    pid = cluster.nodes[worker].status().pid
    operator.run(f"restart {worker}")
    cluster.wait_for("the restart", lambda status: status.pid != pid)
    cluster.wait_until_connected()


def exercise_members(operator: Operator, serial: int) -> None:
    cli, name = operator.cli, f"viewer-{serial}"
    data = operator.cluster.directory / name
    token = operator.run("token create --role viewer")
    cli.output(f"join {token} --name {name} --data {data}")
    assert cli.run(f"join {token} --name reused --data {data}-reused").code != 0
    operator.cluster.compare_digests()
    remote = f"--url https://127.0.0.1:{8775 + operator.node.offset} --data {data}"
    cli.output(f"status {remote}")
    assert cli.run(f"pause {CONFIG} {remote}").code != 0
    operator.run(f"operator role {name} viewer")
    operator.expect_refusal(f"operator role {name} voter")
    operator.expect_refusal("operator revoke third --confirm third")
    operator.expect_refusal(f"work add {CONFIG} --node {name}")
    for action in (SetNodeMode(name, "draining"), RestartNode(name), ResetCircuits(name)):
        operator.expect_api_refusal(action, 409)
    operator.run(f"operator revoke {name} --confirm {name}")


def exercise_settings(operator: Operator, serial: int) -> None:
    operator.run(f"config set pipeline.batch_size={100 + serial}")
    operator.run("config undo pipeline.batch_size")
    operator.run("config set pipeline.undo_grace_s=7200")
    operator.run("config unset pipeline.undo_grace_s")
    operator.expect_api_refusal(ShareSettings((("pipeline.batch_size", "0"),)), 400)
    operator.expect_refusal("pause square19_4p")


def exercise_models(operator: Operator, serial: int) -> None:
    shard = sorted(IMPORTABLE.glob("shards/*.shard"))[serial]
    weights = bytearray(min(IMPORTABLE.glob("models/*.safetensors")).read_bytes())
    weights[-4] = serial  # the low byte of one weight, so that every import is a new model
    path = operator.cluster.directory / "model.safetensors"
    path.write_bytes(weights)
    for file in (shard, path):
        operator.run(f"import {file}")
        assert "0 of 1 files imported" in operator.run(f"import {file}")
    champion = operator.state().configs.rows[CONFIG].champion
    operator.run(f"promote {CONFIG} {hashlib.sha256(weights).hexdigest()}")
    operator.expect_refusal(f"promote {CONFIG} 000000000000")
    operator.expect_refusal(f"models transfer {CONFIG}")
    evaluate = f"work add {CONFIG} --kind evaluation --against {champion}"
    cancel_pending(operator, "evaluation")
    item = operator.queue(evaluate)
    operator.expect_refusal(evaluate)
    operator.run(f"work cancel {item}")
    operator.run(f"rollback {CONFIG}")
    assert operator.state().configs.rows[CONFIG].champion == champion


def cancel_pending(operator: Operator, kind: str) -> None:
    for item in operator.state().work.live(CONFIG, kind):
        operator.run(f"work cancel {item.id}")


def exercise_work(operator: Operator, serial: int) -> None:
    item = operator.queue(f"work add {CONFIG} --games 16 --node {WORKERS[serial % 2]}")
    operator.expect_refusal(f"work retry {item}")
    operator.run(f"work cancel {item}")
    operator.run(f"work retry {item}")
    completed = max(
        row.id for row in operator.state().work.rows.values() if row.state == "completed"
    )
    operator.expect_refusal(f"work cancel {completed}")
    cancel_pending(operator, "training")
    operator.run(f"work add {CONFIG} --kind training")
    operator.expect_refusal(f"work add {CONFIG} --kind training")


def exercise_tokens(operator: Operator, serial: int) -> None:
    for flags in ("", "--reusable", "--ephemeral"):
        token = operator.run(f"token create {flags}")
        operator.run("token list")
        operator.run(f"token revoke {token}")
    operator.expect_refusal("token revoke 000000000000")
    operator.expect_refusal("admit 0000-0000-0000")
    operator.expect_refusal("admit 0000-0000-0000 --deny")


def exercise_games(operator: Operator, serial: int) -> None:
    operator.run(f"games drop --node {WORKERS[serial % 2]}")
    operator.run(f"games undrop --node {WORKERS[serial % 2]}")
    operator.expect_refusal("games drop --node unknown")


def exercise_actions(operator: Operator, leader: str, serial: int) -> None:
    """Run every repeatable action. `serial` makes names and files unique to this round."""
    elect(operator, leader)
    operator.run(f"pause {CONFIG}")
    for exercise in (
        exercise_settings,
        exercise_members,
        exercise_tokens,
        exercise_models,
        exercise_games,
        exercise_work,
        exercise_reads,
        exercise_nodes,
    ):
        exercise(operator, serial)
    operator.run(f"resume {CONFIG}")
    assert operator.accepted >= ALL_ACTIONS - UNREACHABLE_ACTIONS - ONE_TIME_ACTIONS
    # A healthy cluster accepts every valid request for a token or a timing profile, and the CLI
    # detects duplicate imports without sending an action.
    not_refused = {"CreateToken", "SetTiming", "ImportGames", "ImportNetwork", "RecordAction"}
    assert operator.refused >= ALL_ACTIONS - not_refused


def exercise_admission(operator: Operator, name: str) -> None:
    """A machine without a token is denied, and then admitted."""

    def join(flags: str) -> None:
        def decide(_question: str) -> str:
            status = operator.node.until(
                lambda status: any(each.name == name for each in status.join_requests)
            )
            (code,) = (each.code for each in status.join_requests if each.name == name)
            operator.run(f"admit {code} {flags}")
            return "y"

        reporter = Mock(Reporter, ask=decide)
        voter = f"127.0.0.1:{8775 + operator.node.offset}"
        data = operator.cluster.directory / name
        request_admission(str(operator.node.profile), data, name, voter, reporter)

    with pytest.raises(UserError, match="denied"):
        join("--deny")
    join("--role node")
    operator.cluster.compare_digests()
    assert name in {row.name for row in operator.state().members.nodes()}
    operator.run(f"operator revoke {name} --confirm {name}")


def transfer_champion(operator: Operator) -> None:
    """Add a configuration, and have a worker transfer the champion to it."""
    cluster, target = operator.cluster, "hex8_3p"
    operator.run(f"config set pipeline.configs={CONFIG},{target}")
    cluster.wait_for("the new configuration", lambda status: len(status.configs) == 2)
    operator.run(f"models transfer {target} --from {CONFIG}:champion")
    operator.run("undrain new-worker")
    cluster.wait_for("the transfer", lambda _: bool(operator.state().models.for_config(target)))
    operator.run("drain new-worker")
    assert operator.state().models.for_config(target)[0].transferred_from == CONFIG


def exercise_non_voter(operator: Operator) -> None:
    """A non-voter forwards actions to the leader, which refuses those reserved for voters."""
    operator.run("circuits reset")
    operator.expect_refusal("token create --role voter")


def change_voters_and_timing(operator: Operator) -> None:
    cluster = operator.cluster
    operator.run("operator raft remove-peer third")
    cluster.wait_for("two voters", lambda status: len(status.voters) == 2)
    operator.run("operator raft add-voter third")
    cluster.wait_for("three voters", lambda status: len(status.voters) == 3)
    cluster.wait_until_connected()
    for timing in ("wan", "lan"):
        pids = {status.pid for status in cluster.poll().values()}
        operator.run(f"operator timing {timing}")
        cluster.wait_for("all nodes to restart", lambda status, pids=pids: status.pid not in pids)
        cluster.wait_until_connected()


def test_digests_stay_equal_through_every_action_and_a_rolling_upgrade(cluster, old, new):
    serials = itertools.count()
    admin = Operator(cluster, new, "new")
    for leader in ("old", "new"):
        elect(admin, leader)
        train_champion(admin)
        for cli, node in itertools.product((old, new), ("old", "new")):
            exercise_actions(Operator(cluster, cli, node), leader, next(serials))
        for cli, node in itertools.product((old, new), WORKERS):
            exercise_non_voter(Operator(cluster, cli, node))
        change_voters_and_timing(admin)

    # An upgrade can be undone until the format rises.
    cluster.reinstall("new", old)

    # Only the first voter signs certificates, so join requests need its upgrade, not the leader's.
    cluster.reinstall("old", new)
    signer = Operator(cluster, new, "old")
    elect(signer, "third")
    exercise_admission(signer, "newcomer")

    for name in ("new", "third", "old-worker"):
        assert active_format(cluster) == RELEASE_FORMAT
        cluster.reinstall(name, new)
    cluster.wait_for("the newest format", lambda _: active_format(cluster) == formats.NEWEST)
    train_champion(admin)
    exercise_actions(Operator(cluster, new, "new"), "old", next(serials))
    # The old CLI still works, except where it must decode the new state.
    late = Operator(cluster, old, "new")
    for exercise in (exercise_settings, exercise_tokens, exercise_games, exercise_reads):
        exercise(late, next(serials))
    assert "Upgrade ringrift" in late.expect_refusal(f"import {min(IMPORTABLE.glob('shards/*'))}")
    transfer_champion(admin)
    assert admin.accepted | signer.accepted >= ONE_TIME_ACTIONS
    compared = sum(len(seen) == len(cluster.nodes) for seen in cluster.digests.values())
    print(f"Digests of all nodes were equal at {compared} of {max(cluster.digests)} indexes.")
