"""While one intact copy of a needed file exists, no sequence of operations loses it.

The rules drive the real state machine, controllers, blob store, backup and restore. The expected
contents are tracked separately, from what the operator did and which copies the test damaged.
"""

import datetime as dt
import os
import shutil
import tempfile
from contextlib import suppress
from pathlib import Path

import pytest
import trio
from hypothesis import HealthCheck, Phase, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule, run_state_machine_as_test
from trio.testing import MockClock

from ringrift.cluster.pipeline.shared import effective_section
from ringrift.cluster.pipeline.training import retirement
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import NEWEST
from ringrift.cluster.state.state import ClusterState
from ringrift.node.api.setting_changes import build_setting_commands
from ringrift.node.api.settings import build_settings_view
from ringrift.node.data.backup.catalog import Catalog
from ringrift.node.data.backup.receipt import DestinationLostError
from ringrift.node.data.backup.repository import file_name
from ringrift.node.data.backup.store import ObjectCorruptError
from ringrift.node.data.replication import Replication, Retention
from ringrift.node.lifecycle.recovery import inspect_log
from ringrift.node.lifecycle.restore import RestoreOptions, commit, plan_restore, restore_files
from ringrift.node.runtime.loops import LoopRecord, LoopReporter, Wakeup
from ringrift.node.worker.workspace import BlobLostError, InputDownload, publish_locally
from ringrift.settings.directory import NodePaths
from ringrift.settings.schema import Settings
from ringrift.wire.views import FROM_PROFILE
from tests.support.blocking import run_inline
from tests.support.cluster.state.cluster import CONFIG, Ledger, join_command
from tests.support.node.data.backup_site import FILE_BYTES, Site, damage, is_intact
from tests.support.node.data.replication import confirm_all

pytestmark = pytest.mark.extended

WINDOW = "pipeline.window_start_samples"
WIDE, NARROW = "1000000", "16"
PROFILE = Settings("test")
GRACE_S = PROFILE.pipeline.undo_grace_s
PICK = st.integers(0, 7)


class RestoredLedger(Ledger):
    """Continues a restored state in a session of its new node."""

    def __init__(self, state: ClusterState, node: str) -> None:
        super().__init__()
        self.state, state.term = state, 1
        self.submit(0, 0, c.OpenSession(owner=node, boot=1))
        self.session = state.index
        self.do(join_command(node, supports=NEWEST))

    def apply(self, command: c.Command, session: int = 1):
        return super().apply(command, self.session)


class BackupMachine(RuleBasedStateMachine):
    def __init__(self) -> None:
        super().__init__()
        self.root = Path(tempfile.mkdtemp())
        self.site = site = Site(self.root, verify_bytes=2 * FILE_BYTES)
        self.disk = site.nas
        self.restores = 0
        self.narrow_since: float | None = None
        self.dropped_since: dict[str, float] = {}
        self.shards: set[str] = set()
        self.lost: set[str] = set()
        self.backed_up: set[str] = set()
        self.damaged: set[Path] = set()
        self.digests = {}
        self.set_window(WIDE)
        for model in (True, False, False):
            self.produce(model)
        self.back_up(verify=False)

    def teardown(self) -> None:
        shutil.rmtree(self.root)

    @property
    def mounted(self) -> bool:
        return self.disk == self.site.nas

    def needed(self) -> list[str]:
        champion = self.site.state.models.rows[self.champion]
        return [self.champion, champion.provenance.state, *sorted(self.shards)]

    def copies(self, sha256: str) -> list[Path]:
        return [self.site.blobs.path(sha256), self.disk / file_name(sha256)]

    def decide(self, *commands: c.Command) -> None:
        """Apply commands, then run the retirement controller until it is idle."""
        site = self.site
        site.ledger.clock_offset_ms = site.clock.wall_ms()
        for _ in range(4):
            for command in commands:
                site.ledger.do(command)
            pipeline = effective_section(site.state, PROFILE.pipeline)
            commands = retirement.retire(site.state, pipeline, 0, site.clock.wall_ms())

    def run_one_round(self, loop) -> None:
        async def main() -> None:
            with trio.move_on_after(1):
                await loop.run(LoopReporter(LoopRecord(), self.site.clock, lambda: None))

        trio.run(main, clock=MockClock(autojump_threshold=0))

    @rule(model=st.booleans())
    def produce(self, model: bool) -> None:
        if model:
            self.champion = self.site.promote()
        else:
            self.site.play()
        self.shards |= self.site.state.shards.rows.keys()

    @rule(verify=st.booleans())
    def back_up(self, verify: bool) -> None:
        site = self.site
        with suppress(DestinationLostError):
            progress = site.back_up(verify=verify)
            assert self.mounted
            self.digests[site.latest] = site.state.digest()
            site.open().read_snapshot(site.latest)
            for path in site.nas.glob("files/*/*"):
                if is_intact(path):
                    self.backed_up.add(path.name)
                else:
                    assert path in self.damaged, "a corrupt file was uploaded"
            if verify:
                assert set(self.needed()) - self.lost <= self.backed_up
                # Optimizer state that has no copy left does not make a backup incomplete.
                required = {self.champion, *self.shards}
                assert self.lost.isdisjoint(required) or progress.stored < progress.needed

    @rule(pick=PICK, remote=st.booleans(), how=st.sampled_from(["rot", "truncate", "delete"]))
    def corrupt_file(self, pick: int, remote: bool, how: str) -> None:
        sha256 = self.needed()[pick % len(self.needed())]
        if (path := self.copies(sha256)[remote]).exists():
            damage(path, how)
            self.damaged.add(self.site.stored(sha256) if remote else path)
        if remote:
            self.backed_up.discard(sha256)
        if not any(map(is_intact, self.copies(sha256))):
            self.lost.add(sha256)

    @rule(pick=PICK)
    def corrupt_before_first_upload(self, pick: int) -> None:
        self.produce(model=True)
        self.corrupt_file(pick, remote=False, how="rot")
        self.back_up(verify=False)

    @rule(pick=PICK)
    def lose_file_while_mount_changes(self, pick: int) -> None:
        self.toggle_mount()
        self.corrupt_file(pick, remote=False, how="delete")
        self.start_training()
        self.toggle_mount()

    @rule(how=st.sampled_from(["rot", "truncate"]))
    def corrupt_latest_snapshot(self, how: str) -> None:
        damage(max(self.disk.glob("snapshots/*")), how)

    @rule()
    def toggle_mount(self) -> None:
        self.disk = self.disk.replace(self.root / "unplugged" if self.mounted else self.site.nas)
        self.site.nas.mkdir(exist_ok=True)

    @rule(value=st.sampled_from([NARROW, WIDE, FROM_PROFILE]))
    def set_window(self, value: str) -> None:
        if value != NARROW:
            self.narrow_since = None
        elif self.narrow_since is None:
            self.narrow_since = self.site.clock.seconds
        self.decide(*build_setting_commands(self.site.state, PROFILE, {WINDOW: value}, "operator"))

    @rule()
    def undo_setting(self) -> None:
        shown = build_settings_view(self.site.state, PROFILE).settings
        self.set_window(next(each.undo_value for each in shown if each.name == WINDOW))

    @rule(pick=PICK)
    def drop_or_undrop_games(self, pick: int) -> None:
        if not self.shards:
            return
        sha256, command = sorted(self.shards)[pick % len(self.shards)], c.UndropGames
        if self.dropped_since.pop(sha256, None) is None:
            self.dropped_since[sha256], command = self.site.clock.seconds, c.DropGames
        self.decide(command(config=CONFIG, selection="test", shards=(sha256,), by="operator"))

    @rule(share=st.sampled_from([0.3, 1.1]), restart=st.booleans())
    def run_background_loops(self, share: float, restart: bool) -> None:
        site = self.site
        site.clock.seconds += share * GRACE_S
        if restart:
            site.restart()
        self.decide()
        replication = Replication(
            site.node, lambda: site.state, site.blobs, lambda: site.unreachable, set,
            site.fallback.fetch, publish_locally, site.propose, site.clock, run_inline, 1e9,
            Wakeup(), confirm_all,
        )  # fmt: skip
        self.run_one_round(replication)
        wanted = replication.retention_policy([], 0)
        self.run_one_round(Retention(site.blobs, lambda: wanted, 60, site.clock, run_inline))
        site.recover()
        if self.mounted:
            assert self.champion in self.lost or site.blobs.has(self.champion)

    @rule()
    def start_training(self) -> None:
        """Gather a job's files as the worker does, which forgets shards reported as lost."""
        site, needed = self.site, self.needed()
        supplies = InputDownload(
            site.fallback.fetch, site.blobs.scrub(needed), lambda *_: None, needed
        )
        trio.run(supplies.run)
        assert not self.mounted or supplies.failures.keys() <= self.lost
        for sha256, error in supplies.failures.items():
            if isinstance(error, BlobLostError):
                self.decide(c.ForgetShards(shards=(sha256,)))

    @rule(pick=PICK, switch=st.booleans())
    def restore(self, pick: int, switch: bool) -> None:
        """Restore any snapshot as a drill, or lose the node and continue from a fresh backup."""
        site = self.site
        if not self.mounted:
            self.toggle_mount()
        if switch:
            self.back_up(verify=False)
        catalog = Catalog(site.open())
        keys = list(catalog.snapshots)
        key = catalog.select(site.cluster, None) if switch else keys[pick % len(keys)]
        try:
            snapshot = catalog.repository.read_snapshot(key)
        except ObjectCorruptError:
            assert not switch
            return
        assert snapshot.state.digest() == self.digests[key]
        self.restores += 1
        node, cluster = f"restored-{self.restores}", f"{self.restores:032x}"
        paths = NodePaths(self.root / node)
        paths.data.mkdir()
        plan = plan_restore(paths, snapshot, RestoreOptions(node), cluster, dt.datetime.now(dt.UTC))
        failures = restore_files(paths, snapshot.state, catalog.repository)
        wanted = {file.sha256 for file in snapshot.state.needed_files()}
        restored = {path.name for path in paths.blobs.glob("??/*") if is_intact(path)}
        assert restored == wanted & self.backed_up == wanted - failures.keys()
        commit(plan, site.clock.wall_ms())
        if switch:
            self.lost |= wanted - self.backed_up
            site.unreachable.add(site.node)
            site.paths, site.node, site.cluster = paths, node, cluster
            site.ledger = RestoredLedger(inspect_log(paths).state, node)
            site.restart()
            self.back_up(verify=False)

    @invariant()
    def nothing_is_lost(self) -> None:
        site = self.site
        for sha256 in self.shards - site.state.shards.rows.keys() - self.lost:
            began = {self.narrow_since, self.dropped_since.get(sha256)} - {None}
            assert began and site.clock.seconds - min(began) >= GRACE_S, "removed too early"
        self.shards &= site.state.shards.rows.keys()
        assert site.state.configs.rows[CONFIG].champion == self.champion
        for sha256 in set(self.needed()) - self.lost:
            assert any(map(is_intact, self.copies(sha256))), "the last intact copy is gone"
        for sha256 in self.backed_up:
            assert is_intact(self.disk / file_name(sha256)), "an intact backup copy was damaged"


def test_a_file_with_one_intact_copy_is_never_lost(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(retirement, "MIN_RETIRED_SHARDS", 1)
    monkeypatch.setattr(os, "fsync", lambda _: None)
    budget = settings(
        phases=[Phase.generate],  # shrinking a failure takes minutes
        report_multiple_bugs=False,
        max_examples=20,
        stateful_step_count=40,
        suppress_health_check=list(HealthCheck),
    )
    run_state_machine_as_test(BackupMachine, settings=budget)
