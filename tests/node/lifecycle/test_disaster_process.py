"""Disaster recovery with real node processes and fake jobs."""

import io
import json
import re
import shutil
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, redirect_stderr, redirect_stdout, suppress
from pathlib import Path
from typing import NamedTuple

import httpx
import pytest

from ringrift.cli.main import build_parser, exit_on_error
from ringrift.node.data.blobs import BlobStore
from ringrift.settings.directory import NodePaths, PathError, lock_data_directory
from ringrift.wire.actions import CreateToken, SetConfigMode
from ringrift.wire.views import StatusView
from tests.support.node.process import NodeProcess, games, wait_for_all
from tests.support.node.process_cluster import SETTINGS

pytestmark = pytest.mark.extended

CONFIG = "hex8_2p"


class CommandResult(NamedTuple):
    """The exit code and output of a command."""

    returncode: int
    stdout: str
    stderr: str


def run_cli(*arguments: object, typed: str = "") -> CommandResult:
    """Run a command in this process, because starting an interpreter for each is slow."""
    out, err, code = io.StringIO(), io.StringIO(), 0
    with redirect_stdout(out), redirect_stderr(err), pytest.MonkeyPatch.context() as patch:
        patch.setattr(sys, "stdin", io.StringIO(typed))
        try:
            with exit_on_error():
                build_parser()([str(argument) for argument in arguments])
        except SystemExit as end:
            code = end.code if isinstance(end.code, int) else 0
    return CommandResult(code, out.getvalue(), err.getvalue())


def run_ok(*arguments: object) -> str:
    result = run_cli(*arguments)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout.strip()


def run_rejected(*arguments: object, typed: str = "") -> str:
    result = run_cli(*arguments, typed=typed)
    assert result.returncode == 2, result.stdout + result.stderr
    assert len(result.stderr.splitlines()) == 1, result.stderr
    return result.stderr.strip()


class Machine(NodeProcess):
    """A node that can be started and killed together with its sentinel."""

    def __init__(self, directory: Path) -> None:
        directory.mkdir()
        super().__init__(directory)
        self.profile.write_text(SETTINGS)
        self._processes = ExitStack()

    @property
    def flags(self) -> tuple[object, ...]:
        return ("--data", self.data, "--profile", self.profile)

    def start(self) -> None:
        self._processes.enter_context(self.running("ringrift.node.lifecycle.sentinel"))

    def kill(self) -> None:
        self._processes.close()
        while self.data.exists():
            # A killed process holds its locks until its last thread exits.
            with suppress(PathError), lock_data_directory(NodePaths(self.data)):
                return
            time.sleep(0.02)

    def operator(self, *arguments: object) -> str:
        return run_ok("operator", *arguments, *self.flags)

    def metric(self, loop: str, name: str) -> object:
        status = self.status()
        assert status is not None
        return next(each for each in status.loops if each.name == loop).figures[name]


@contextmanager
def create_machines(*names: str) -> Iterator[list[Machine]]:
    with tempfile.TemporaryDirectory(prefix="rr-") as directory:
        made = [Machine(Path(directory) / name) for name in names]
        try:
            yield made
        finally:
            for each in made:
                each.kill()
                each.client.close()


def join(member: Machine, by: Machine, role: str, name: str) -> None:
    token = by.act(CreateToken(role=role, lifetime_s=600)).token  # type: ignore[arg-type]
    run_ok("join", token, "--name", name, *member.flags)
    member.start()


def is_quiescent(statuses: list[StatusView]) -> bool:
    return (
        len({(s.applied_index, s.state_digest) for s in statuses}) == 1
        and statuses[0].work_counts["claimed"] == 0
    )


def test_recovery_from_last_voter_keeps_games_and_members_rejoin() -> None:
    with create_machines(*"123456") as (first, second, third, observer, new, restored):
        root = first.profile.parent / "root.pem"
        run_ok("init", *first.flags, "--name", "first", "--timing", "local", "--root", root)
        first.start()
        first.until(lambda s: s.leader_id == s.node_id)
        join(second, first, "voter", "second")
        join(third, first, "voter", "third")
        join(observer, first, "node", "plain")
        members = [first, second, third, observer]
        wait_for_all(members, lambda t: all(len(s.voters) == 3 and games(s) > 0 for s in t))
        first.act(SetConfigMode(config=CONFIG, mode="paused"))
        before = wait_for_all(members, is_quiescent)[0]
        old = before.cluster
        file = first.profile.parent / "state.snap"
        observer.operator("snapshot", "save", file)
        assert oct(file.stat().st_mode & 0o777) == "0o600"
        facts = json.loads(run_ok("operator", "snapshot", "inspect", file, "--json"))
        assert facts["incarnation"] == old and facts["voters"] == list(before.voters)
        assert facts["index"] >= before.applied_index
        elsewhere = httpx.get(f"http://127.0.0.1:{8770 + observer.offset}/snapshot")
        assert elsewhere.status_code == 404

        # Destroy the first voter, take the second offline temporarily and stop the third.
        assert "is running in" in run_rejected("operator", "recover", *third.flags)
        first.kill()
        second.kill()
        # Salvage their files, because self-play needs the model's weights.
        for gone in (first, second):
            # The directory exists only if the voter has stored a file.
            if (files := gone.data / "blobs").exists():
                shutil.copytree(files, third.data / "blobs", dirs_exist_ok=True)
        shutil.rmtree(first.data)
        third.kill()
        assert "Nothing was changed" in run_rejected(
            "operator", "recover", *third.flags, typed="no\n"
        )
        assert "No node found" in run_rejected("operator", "recover", *first.flags)
        output = third.operator("recover", "--confirm", old[:8])
        assert "lost" in output and "first-" in output
        rejoin = re.search(r"ringrift operator rejoin (\S+)$", output)
        assert rejoin is not None
        third.operator("authority", "--root", root)
        assert "nothing changed" in third.operator("authority", "--root", root)
        third.start()
        alone = third.until(lambda s: s.leader_id == s.node_id)
        assert alone.voters == (alone.node_id,) and alone.cluster != old
        assert alone.term > before.term
        assert games(alone) == games(before)

        # Members that still use the old cluster ID cannot affect the new cluster.
        second.start()
        second.until(lambda s: s.cluster == old)
        third.until(lambda _: third.metric("peers", "refused") > 2)  # type: ignore[operator]
        still = third.until(lambda s: s.uptime_s > alone.uptime_s)
        assert (still.term, still.voters) == (alone.term, alone.voters)
        outside = second.status()
        assert outside is not None and outside.leader_id != outside.node_id
        assert still.node_id not in {outside.leader_id, observer.until(lambda _: True).leader_id}

        # After rejoining, the former voter votes again.
        assert "is running in" in run_rejected("operator", "rejoin", rejoin[1], *observer.flags)
        for each in (second, observer):
            each.kill()
            each.operator("rejoin", rejoin[1], "--confirm", old[:8])
            assert "already" in each.operator("rejoin", rejoin[1], "--confirm", old[:8])
            each.start()
        nodes = [third, second, observer]
        wait_for_all(nodes, lambda t: {s.voters for s in t} == {tuple(sorted(get_voter_ids(t)))})
        third.act(SetConfigMode(config=CONFIG, mode="active"))
        after = wait_for_all(nodes, lambda t: all(games(s) > games(before) for s in t))
        assert {s.cluster for s in after} == {alone.cluster}
        wait_for_all([third], lambda t: all(n.items > 0 or "first" in n.name for n in t[0].nodes))

        # The recovered voter can admit members with its new signing certificate.
        token = run_ok("token", "create", "--role", "node", *third.flags)
        run_ok("join", token, "--name", "new", *new.flags)

        # The snapshot and the root key are enough to restore the cluster on a new machine.
        restore = ("operator", "snapshot", "restore", file, "--confirm", old[:8], *restored.flags)
        assert "--at" in run_rejected(*restore, "--root", root)
        at = f"127.0.0.1:{8775 + restored.offset}"
        run_ok(*restore, "--root", root, "--name", "away", "--at", at)
        restored.start()
        statuses = restored.until(lambda s: s.leader_id == s.node_id)
        assert (statuses.voters, statuses.name, games(statuses)) == (
            (statuses.node_id,),
            "away",
            games(before),
        )
        assert statuses.cluster not in {old, alone.cluster}


def get_voter_ids(statuses: list[StatusView]) -> set[str]:
    """Return the IDs of the first two nodes, which are the voters."""
    return {status.node_id for status in statuses[:2]}


def is_replicated(statuses: list[StatusView]) -> bool:
    """Return whether the cluster is idle and every needed file has enough replicas."""
    loops = [loop for status in statuses for loop in status.loops if loop.name == "copies"]
    return is_quiescent(statuses) and all("files have at least" in loop.reason for loop in loops)


def list_blobs(machine: Machine) -> set[str]:
    return BlobStore(machine.data / "blobs").hashes()


def test_losing_a_machine_loses_no_files() -> None:
    with create_machines(*"abc") as (first, second, third):
        root = first.profile.parent / "root.pem"
        run_ok("init", *first.flags, "--name", "first", "--timing", "local", "--root", root)
        first.start()
        first.until(lambda s: s.leader_id == s.node_id)
        join(second, first, "voter", "second")
        join(third, first, "node", "third")
        members = [first, second, third]
        wait_for_all(members, lambda t: all(s.configs and s.configs[0].champion for s in t))
        first.act(SetConfigMode(config=CONFIG, mode="paused"))
        before = wait_for_all(members, is_replicated)[0]
        made = list_blobs(third)
        third.kill()
        shutil.rmtree(third.data)
        first.until(lambda s: any(node.alive is False for node in s.nodes))
        nodes = wait_for_all([first, second], is_replicated)
        assert nodes[0].configs[0].champion == before.configs[0].champion
        assert made <= list_blobs(first) | list_blobs(second)
        first.act(SetConfigMode(config=CONFIG, mode="active"))
        first.until(lambda s: s.configs[0].generation > before.configs[0].generation)


def test_backup_restores_cluster_after_total_loss() -> None:
    with create_machines("old", "new") as (old, new):
        nas, root = old.profile.parent / "nas", old.profile.parent / "root.pem"
        nas.mkdir()
        for each in (old, new):
            each.profile.write_text(f'{SETTINGS}[backup]\nto = "{nas}"\ninterval_s = 1.0\n')
        run_ok("init", *old.flags, "--name", "old", "--timing", "local", "--root", root)
        old.start()
        old.until(lambda s: s.configs != () and s.configs[0].champion is not None)
        old.act(SetConfigMode(config=CONFIG, mode="paused"))
        before = wait_for_all([old], is_quiescent)[0]
        old.until(lambda _: old.metric("backup", "index") == before.applied_index)
        old.kill()
        shutil.rmtree(old.data)

        again = ("restore", nas, "--root", root, "--name", "new", *new.flags)
        assert "no snapshot of cluster" in run_rejected(*again, "--confirm", "00000000")
        output = run_ok(*again, "--confirm", before.cluster[:8])
        assert re.search(r"(\d+) of \1 files are present", output), output
        assert "files are present" in run_ok(*again)  # as after an interruption
        new.start()
        after = new.until(lambda s: s.leader_id == s.node_id)
        assert (games(after), after.configs[0].champion) == (
            games(before),
            before.configs[0].champion,
        )
        new.act(SetConfigMode(config=CONFIG, mode="active"))
        new.until(lambda s: s.configs[0].generation > before.configs[0].generation)
