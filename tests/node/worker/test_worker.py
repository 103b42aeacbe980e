"""Claiming, running and submitting work, with a real Raft replica and fake job processes."""

import hashlib
import os
import random
import signal
import typing
from pathlib import Path

import msgspec
import pytest
import trio
from msgspec.structs import replace

from ringrift.cluster.state.commands import (
    CancelWork,
    ClaimWork,
    RegisterShard,
    RetireShards,
    SetNodeMode,
)
from ringrift.cluster.state.work import EvaluationWork
from ringrift.node.data.blobs import BlobError, BlobStore
from ringrift.node.worker.attempt import REGISTER_TIMEOUT_S
from ringrift.node.worker.kinds import list_input_files
from ringrift.node.worker.worker import MAX_CLAIMED_ITEMS
from ringrift.node.worker.workspace import (
    PROCESS_FILE,
    ProcessRecord,
    fetch_without_peers,
)
from ringrift.sim.disk import MemoryDisk
from ringrift.stats.schedule import compute_batch_size
from tests.support.cluster.state.cluster import join_command, sha, shard, training
from tests.support.node.data.blob_cluster import put_blob, random_content
from tests.support.node.worker.harness import NODE, open_node
from tests.support.replacing import ConstantPatcher
from tests.support.waiting import sleep_until


@pytest.mark.extended
async def test_claimed_work_is_completed_and_cleaned_up(tmp_path: Path) -> None:
    async with open_node(tmp_path) as node:
        items = [await node.queue(), await node.queue()]
        worker = node.worker("good", 0.0, slots=2)
        async with node.run_worker(worker):
            await sleep_until(lambda: all(node.item(i).state == "completed" for i in items))
            await sleep_until(lambda: worker.slots.busy == 0)
            # A slot is freed when its process exits, which can be before cleanup finishes.
            await sleep_until(lambda: not list((tmp_path / "work").iterdir()))
        assert node.state.shards.totals_for("hex8_2p").games == 16
        blobs = BlobStore(tmp_path / "blobs")
        assert all(blobs.verify(sha256) for sha256 in node.state.shards.rows)


async def test_slots_limit_concurrent_jobs(tmp_path: Path) -> None:
    async with open_node(tmp_path) as node:
        for _ in range(3):
            await node.queue()
        worker = node.worker("good", 0.05)
        async with node.run_worker(worker):
            await sleep_until(lambda: worker.slots.busy == 1)
            assert len(list(node.state.work.claimed())) == 1
            assert len(list(node.state.work.pending())) == 2


async def test_node_with_more_slots_than_claim_limit_can_claim(
    tmp_path: Path,
) -> None:
    async with open_node(tmp_path) as node:
        item = await node.queue()
        worker = node.worker("good", 0.0, slots=MAX_CLAIMED_ITEMS + 1)
        async with node.run_worker(worker):
            await sleep_until(lambda: node.item(item).state == "completed")
    bounded = typing.get_type_hints(ClaimWork, include_extras=True)["slots"]
    assert msgspec.convert(MAX_CLAIMED_ITEMS, bounded) == MAX_CLAIMED_ITEMS


@pytest.mark.extended
async def test_training_takes_a_slot_per_thread_by_preempting_selfplay(tmp_path: Path) -> None:
    async with open_node(tmp_path) as node:
        games = [await node.queue(games=100_000) for _ in range(9)]
        worker = node.worker("good", 0.2, slots=9)

        def count_selfplay() -> int:
            return sum(node.item(item).state == "claimed" for item in games)

        def all_have_shards() -> bool:
            return {row.item for row in node.state.shards.rows.values()} == set(games)

        async with node.run_worker(worker):
            await sleep_until(lambda: all_have_shards() and count_selfplay() == 9)
            (shard, *_) = node.state.shards.rows
            await node.propose(CancelWork(item=games.pop(), by="n"))
            work = replace(training((shard,)), batch_size=compute_batch_size(threads=2))
            training_item = await node.add(work, priority=100)
            await sleep_until(lambda: node.item(training_item).state == "completed")
            (trained,) = node.state.models.rows.values()
            assert trained.training.steps == 20  # 10 for each thread
            await sleep_until(lambda: worker.slots.busy == count_selfplay() == 7)
        # The preempted job had registered games, so its item counts as completed.
        assert sorted(node.item(item).state for item in games) == ["claimed"] * 7 + ["completed"]


@pytest.mark.parametrize(("slots", "expected"), [(1, []), (2, ["training"])])
async def test_matches_go_first_but_leave_a_slot_for_training(tmp_path, slots, expected):
    async def fetch_forever(*_):
        await trio.sleep_forever()

    async with open_node(tmp_path) as node:
        await node.set_selfplay_model(sha(2))
        await node.add(training((sha(1),)), priority=100)
        for opponent in ("heuristic-2", "random-1"):
            await node.add(EvaluationWork(sha(2), opponent, 20, 8))
        worker = node.worker("good", 0.0, slots=slots, fetch=fetch_forever)
        async with node.run_worker(worker):
            await sleep_until(lambda: len(list(node.state.work.claimed())) == slots)
            kinds = sorted(item.kind for item in node.state.work.claimed())
        assert kinds == ["evaluation", *expected]


@pytest.mark.extended
async def test_preemption_spares_the_longest_unfinished_game(tmp_path: Path) -> None:
    async with open_node(tmp_path) as node:
        item = await node.queue()
        async with node.run_worker(node.worker("good", 0.0)):
            await sleep_until(lambda: node.item(item).state == "completed")
        worker = node.worker("good", 60.0, slots=2)
        async with node.run_worker(worker):
            await node.queue()
            await sleep_until(lambda: worker.slots.busy == 1)
            await node.queue()
            await sleep_until(lambda: worker.slots.busy == 2)
            older, newer = worker._attempts.values()
            await node.add(training(tuple(node.state.shards.rows)), priority=100)
            await sleep_until(lambda: older.stop_reason or newer.stop_reason)
            assert older.stop_reason is None


@pytest.mark.extended
async def test_drain_releases_item_without_counting_an_attempt(tmp_path: Path) -> None:
    async with open_node(tmp_path) as node:
        item = await node.queue(games=4_000)
        worker = node.worker("good", 0.05)
        async with node.run_worker(worker):
            await sleep_until(lambda: node.state.shards.totals_for("hex8_2p").games > 0)
            await node.propose(SetNodeMode(node=NODE, mode="draining", by="n"))
            await sleep_until(lambda: node.state.node_mode(NODE) == "drained")
            assert (node.item(item).state, node.item(item).attempts) == ("pending", 0)
            await sleep_until(lambda: worker.slots.busy == 0)
            submitted = node.state.shards.totals_for("hex8_2p").games
            await node.propose(SetNodeMode(node=NODE, mode="active", by="n"))
            await sleep_until(lambda: node.state.shards.totals_for("hex8_2p").games > submitted)


@pytest.mark.extended
async def test_cancelling_item_stops_its_job(tmp_path: Path) -> None:
    async with open_node(tmp_path) as node:
        item = await node.queue(games=4_000)
        worker = node.worker("good", 0.05)
        async with node.run_worker(worker):
            await sleep_until(lambda: worker.progress() != {})
            await node.propose(CancelWork(item=item, by="n"))
            await sleep_until(lambda: worker.slots.busy == 0)
        assert node.item(item).state == "cancelled"


@pytest.mark.extended
@pytest.mark.parametrize(
    ("behavior", "message"),
    [
        ("crash", "simulated crash"),
        ("refuse", "games must be positive"),
        ("garbage", "invalid output"),
    ],
)
async def test_item_fails_with_job_error_after_max_attempts(
    tmp_path: Path, behavior: str, message: str
) -> None:
    async with open_node(tmp_path) as node:
        item = await node.queue()
        async with node.run_worker(node.worker(behavior, 0.0)):
            await sleep_until(lambda: node.item(item).state == "failed")
        assert node.item(item).attempts == 2
        assert message in (node.item(item).error or "")


@pytest.mark.extended
async def test_shard_that_contradicts_its_outcomes_fails_the_job_and_is_not_registered(tmp_path):
    async with open_node(tmp_path) as node:
        item = await node.queue(max_attempts=1)
        async with node.run_worker(node.worker("inverted", 0.0)):
            await sleep_until(lambda: node.item(item).state == "failed")
        assert "contradict the outcome" in node.item(item).error
        assert not node.replica.state.shards.rows


@pytest.mark.extended
@pytest.mark.parametrize("kind", ["shard", "finished"])
async def test_out_of_range_result_fails_attempt(tmp_path: Path, kind: str) -> None:
    async with open_node(tmp_path) as node:
        item = await node.queue(max_attempts=1)
        async with node.run_worker(node.worker(f"overflow {kind}", 0.0)):
            await sleep_until(lambda: node.item(item).state == "failed")
        assert "invalid result" in (node.item(item).error or "")


@pytest.mark.extended
@pytest.mark.parametrize("kind", ["shard", "finished"])
async def test_impossible_report_fails_the_attempt_and_keeps_its_games(
    tmp_path: Path, kind: str
) -> None:
    async with open_node(tmp_path) as node:
        item = await node.queue(max_attempts=1)
        async with node.run_worker(node.worker(f"impossible {kind}", 0.0)):
            await sleep_until(lambda: node.item(item).state == "failed")
            await sleep_until(lambda: not list((tmp_path / "work").iterdir()))
        assert f"decisions is {2**53}, expected 0 to " in node.item(item).error
        totals = node.state.shards.totals_for("hex8_2p")
        assert totals.games == 8 if kind == "finished" else totals.games >= 4
        assert totals.decisions < 1_000


@pytest.mark.extended
async def test_killed_job_is_retried(tmp_path: Path) -> None:
    async with open_node(tmp_path) as node:
        item = await node.queue(games=4_000)
        async with node.run_worker(node.worker("good", 0.02)):
            await sleep_until(lambda: node.state.shards.totals_for("hex8_2p").games > 0)
            claim = node.item(item).claim
            assert claim is not None
            record = tmp_path / "work" / f"{item}-{claim.index}" / PROCESS_FILE
            os.kill(
                msgspec.json.decode(record.read_bytes(), type=ProcessRecord).pid, signal.SIGKILL
            )
            await sleep_until(lambda: node.item(item).claim not in (None, claim))
            submitted = node.state.shards.totals_for("hex8_2p").games
            await sleep_until(lambda: node.state.shards.totals_for("hex8_2p").games > submitted)
        assert "killed by SIGKILL" in (node.item(item).error or "")


async def test_unreported_shard_of_killed_job_is_recovered(tmp_path: Path) -> None:
    async with open_node(tmp_path) as node:
        item = await node.queue(max_attempts=1)
        worker = node.worker("unreported-shard", 0.0)
        async with node.run_worker(worker):
            await sleep_until(lambda: node.item(item).state == "failed" and not worker.claims())
        assert node.state.shards.totals_for("hex8_2p").games == 4


@pytest.mark.extended
async def test_concurrent_recoveries_are_all_counted(tmp_path: Path) -> None:
    async with open_node(tmp_path) as node:
        worker = node.worker("good", 0.0, slots=2)
        directories: set[object] = set()

        async def recover(claim_dir: object) -> int:
            directories.add(claim_dir)
            await sleep_until(lambda: len(directories) == 2)
            return 4

        worker.recovery.recover = recover
        await node.queue()
        await node.queue()
        async with node.run_worker(worker):
            await sleep_until(lambda: len(directories) == 2 and not worker.claims())
            await sleep_until(lambda: node.record.metrics.get("completed") == 2)
        assert node.record.metrics["recovered"] == 8


async def test_stopped_selfplay_ends_its_job_and_claims_no_other(tmp_path: Path) -> None:
    async with open_node(tmp_path) as node:
        await node.queue(games=100_000)
        worker = node.worker("good", 0.2, slots=2)
        async with node.run_worker(worker):
            await sleep_until(lambda: node.state.shards.rows)
            worker.stop_selfplay("budget used")
            pending = await node.queue()
            # The deadline is shorter than the item's timeout, which would also stop the job.
            await sleep_until(lambda: not worker.claims(), timeout_s=20)
            assert node.item(pending).state == "pending"


async def test_close_releases_all_claims(tmp_path: Path) -> None:
    async with open_node(tmp_path) as node:
        items = [await node.queue(games=4_000), await node.queue(games=4_000)]
        worker = node.worker("good", 0.05, slots=2)
        async with node.run_worker(worker):
            await sleep_until(lambda: worker.slots.busy == 2)
            await worker.close("shutting down")
            assert [node.item(i).state for i in items] == ["pending", "pending"]
            assert [node.item(i).attempts for i in items] == [0, 0]


@pytest.mark.extended
async def test_close_without_leader_leaves_shards_for_next_boot(
    tmp_path: Path, bounds: ConstantPatcher
) -> None:
    bounds("ringrift.node.worker.worker", NO_LEADER_TIMEOUT_S=0.2)
    disk = MemoryDisk(random.Random(1))
    async with open_node(tmp_path, disk) as before:
        await before.queue(games=4_000)
        worker = before.worker("good", 0.02)
        async with before.run_worker(worker):
            await sleep_until(lambda: before.state.shards.totals_for("hex8_2p").games > 0)
            before.leader_id = None
            await sleep_until(lambda: len(before.unregistered_shards()) >= 3)
            with trio.fail_after(REGISTER_TIMEOUT_S / 2):
                await worker.close("shutting down")
            # The job's last lines are still unhandled, but all its shards are on disk.
            assert worker.slots.busy == 0 and worker.claims() != ()
        pending = before.unregistered_shards()
        assert len(pending) >= 3
    async with open_node(tmp_path, disk, boot=2) as after:
        assert len(pending - after.state.shards.rows.keys()) >= 2
        async with after.run_worker(after.worker("good", 0.02)):
            await sleep_until(lambda: pending <= after.state.shards.rows.keys())
            await sleep_until(lambda: not pending & after.unregistered_shards())


@pytest.mark.extended
async def test_close_waits_for_jobs_without_leader(tmp_path: Path, bounds: ConstantPatcher) -> None:
    bounds("ringrift.node.worker.worker", NO_LEADER_TIMEOUT_S=0.0)
    async with open_node(tmp_path) as node:
        await node.queue(games=4_000)
        worker = node.worker("good", 0.05)
        async with node.run_worker(worker):
            await sleep_until(lambda: node.unregistered_shards() != set())
            node.leader_id = None
            # Simulate an offline self-play job, which reserves its own slot.
            worker.slots.busy += 1
            with trio.move_on_after(0.5) as waiting:
                await worker.close("shutting down")
            assert waiting.cancelled_caught
            await sleep_until(lambda: worker.slots.busy == 1)
            worker.slots.busy -= 1
            await worker.close("shutting down")


@pytest.mark.extended
async def test_exited_job_frees_slot_while_submission_is_blocked(
    tmp_path: Path,
) -> None:
    async with open_node(tmp_path) as node:
        await node.queue(games=400)
        worker = node.worker("good", 0.02)
        async with node.run_worker(worker):
            await sleep_until(lambda: node.state.shards.totals_for("hex8_2p").games > 0)
            node.leader_id = None
            await sleep_until(lambda: len(node.unregistered_shards()) >= 3)
            worker.stop_jobs("lease expired")
            with trio.fail_after(REGISTER_TIMEOUT_S / 2):
                await sleep_until(lambda: worker.slots.busy == 0)
            assert worker.claims() != ()


@pytest.mark.extended
async def test_restart_after_crash_releases_claim_and_registers_shards_once(
    tmp_path: Path,
) -> None:
    disk = MemoryDisk(random.Random(1))
    async with open_node(tmp_path, disk) as before:
        item = await before.queue(games=4_000)
        async with before.run_worker(before.worker("good", 0.02)):
            await sleep_until(lambda: before.state.shards.totals_for("hex8_2p").shards >= 3)
        acknowledged = set(before.state.shards.rows)
        assert before.item(item).state == "claimed"
    # The job was killed with the worker and may have left an unregistered shard.
    async with open_node(tmp_path, disk, boot=2) as after:
        assert (after.item(item).state, after.item(item).attempts) == ("pending", 0)
        worker = after.worker("good", 0.02)
        async with after.run_worker(worker):
            await sleep_until(lambda: worker.slots.busy == 1)
        registered = after.state.shards.rows
        assert acknowledged <= registered.keys()
        ranges = [(s.facts.run_id, s.facts.first_game) for s in registered.values()]
        assert len(set(ranges)) == len(ranges)


WEIGHTS = hashlib.sha256(b"weights").hexdigest()


class FakePeer:
    """A peer whose downloads wait for `gate`, then succeed or fail with `error`."""

    def __init__(self, blobs: BlobStore, error: str | None = None) -> None:
        self.requested: list[str] = []
        self.gate = trio.Event()
        self.stopped = 0
        self._blobs, self._error = blobs, error

    async def fetch(self, sha256: str) -> None:
        self.requested.append(sha256)
        try:
            await self.gate.wait()
        except trio.Cancelled:
            self.stopped += 1
            raise
        if self._error is not None:
            raise BlobError(self._error)
        path = self._blobs.path(sha256)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(b"weights")


@pytest.mark.extended
async def test_inputs_are_fetched_before_job_starts(tmp_path: Path) -> None:
    async with open_node(tmp_path) as node:
        await node.set_selfplay_model(WEIGHTS)
        item = await node.queue()
        peer = FakePeer(BlobStore(tmp_path / "blobs"))
        worker = node.worker("good", 0.0, fetch=peer.fetch)
        async with node.run_worker(worker):
            await sleep_until(lambda: peer.requested == [WEIGHTS])
            # During the download, the claim is renewed and reports its progress.
            (key,) = worker.claims()
            progress = worker.progress()[key]
            assert (key[0], progress.done, progress.total, progress.unit) == (
                item,
                0,
                1,
                "files fetched",
            )
            peer.gate.set()
            await sleep_until(lambda: node.item(item).state == "completed")
            again = await node.queue()
            await sleep_until(lambda: node.item(again).state == "completed")
        assert peer.requested == [WEIGHTS]
        sources = {row.facts.source for row in node.state.shards.rows.values()}
        assert WEIGHTS in sources


async def test_drain_cancels_download_and_releases_claim(tmp_path: Path) -> None:
    async with open_node(tmp_path) as node:
        await node.set_selfplay_model(WEIGHTS)
        item = await node.queue()
        peer = FakePeer(BlobStore(tmp_path / "blobs"))
        worker = node.worker("good", 0.0, fetch=peer.fetch)
        async with node.run_worker(worker):
            await sleep_until(lambda: peer.requested != [])
            await node.propose(SetNodeMode(node=NODE, mode="draining", by="n"))
            await sleep_until(lambda: node.state.node_mode(NODE) == "drained")
            assert (node.item(item).state, node.item(item).attempts) == ("pending", 0)
        assert peer.stopped == 1


@pytest.mark.extended
async def test_drained_training_job_publishes_checkpoint(tmp_path: Path) -> None:
    async with open_node(tmp_path) as node:
        for member in (NODE, "other"):
            await node.propose(join_command(member))
        blobs = BlobStore(tmp_path / "blobs")
        games = put_blob(blobs, random_content(1, 1_000))
        await node.propose(RegisterShard(item=1, claim=1, shard=replace(shard(1), sha256=games)))
        item = await node.add(training((games,)))
        worker = node.worker("good", 60.0)
        async with node.run_worker(worker):
            await sleep_until(lambda: worker.progress() != {})
            await node.propose(SetNodeMode(node=NODE, mode="draining", by="n"))
            await sleep_until(lambda: node.item(item).state == "pending")
        checkpoint = hashlib.sha256(b"checkpoint").hexdigest()
        assert (node.item(item).left, node.item(item).attempts) == (checkpoint, 0)
        assert blobs.verify(checkpoint) and list_input_files(node.item(item)) == (games, checkpoint)


async def test_training_runs_without_unavailable_optimizer_state(tmp_path: Path) -> None:
    async with open_node(tmp_path) as node:
        games = put_blob(BlobStore(tmp_path / "blobs"), random_content(1, 1_000))
        await node.propose(RegisterShard(item=1, claim=1, shard=replace(shard(1), sha256=games)))
        item = await node.add(replace(training((games,)), parent_state=WEIGHTS), max_attempts=1)
        peer = FakePeer(BlobStore(tmp_path / "blobs"), "fetch failed")
        peer.gate.set()
        async with node.run_worker(node.worker("good", 0.0, fetch=peer.fetch)):
            await sleep_until(lambda: node.item(item).state == "completed")
        assert peer.requested == [WEIGHTS]


async def test_training_does_not_repeat_its_remaining_samples_for_a_missing_shard(tmp_path):
    async with open_node(tmp_path) as node:
        games = put_blob(BlobStore(tmp_path / "blobs"), random_content(1, 1_000))
        present, missing = replace(shard(1), sha256=games), shard(2)
        for facts in (missing, present):
            await node.propose(RegisterShard(item=1, claim=1, shard=facts))
        work = replace(training((missing.sha256, games)), new_rows=2 * present.full_rows)
        item = await node.add(work, max_attempts=1)
        peer = FakePeer(BlobStore(tmp_path / "blobs"), "fetch failed")
        peer.gate.set()
        async with node.run_worker(node.worker("good", 0.0, fetch=peer.fetch)):
            await sleep_until(lambda: node.item(item).state == "completed")
        [model] = node.state.models.rows.values()
        assert model.training.rows_drawn == model.training.reuse * present.full_rows


async def test_training_uses_a_stored_shard_that_was_retired_after_it_was_planned(tmp_path):
    async with open_node(tmp_path) as node:
        games = put_blob(BlobStore(tmp_path / "blobs"), random_content(1, 1_000))
        for facts in (shard(2), replace(shard(1), sha256=games)):
            await node.propose(RegisterShard(item=1, claim=1, shard=facts))
        work = training((sha(2), games))
        item = await node.add(work, max_attempts=1)
        await node.propose(RetireShards(config=shard(1).config, shards=work.shards))
        assert not node.state.shards.rows
        peer = FakePeer(BlobStore(tmp_path / "blobs"), "fetch failed")
        peer.gate.set()
        async with node.run_worker(node.worker("good", 0.0, fetch=peer.fetch)):
            await sleep_until(lambda: node.item(item).state in ("completed", "failed"))
        [model] = node.state.models.rows.values()
        assert model.training.rows_drawn == model.training.reuse * work.new_rows


async def test_losing_claim_cancels_download(tmp_path: Path) -> None:
    async with open_node(tmp_path) as node:
        await node.set_selfplay_model(WEIGHTS)
        item = await node.queue()
        peer = FakePeer(BlobStore(tmp_path / "blobs"))
        worker = node.worker("good", 0.0, fetch=peer.fetch)
        async with node.run_worker(worker):
            await sleep_until(lambda: peer.requested != [])
            await node.propose(CancelWork(item=item, by="n"))
            await sleep_until(lambda: worker.slots.busy == 0)
        assert peer.stopped == 1
        assert node.runs == 1


@pytest.mark.parametrize("error", [None, "cannot fetch file x: tried 3 nodes"])
async def test_unavailable_required_input_fails_attempt(tmp_path: Path, error: str | None) -> None:
    async with open_node(tmp_path) as node:
        await node.set_selfplay_model(WEIGHTS)
        item = await node.queue(max_attempts=1)
        peer = FakePeer(BlobStore(tmp_path / "blobs"), error)
        peer.gate.set()
        fetch = fetch_without_peers if error is None else peer.fetch
        async with node.run_worker(node.worker("good", 0.0, fetch=fetch)):
            await sleep_until(lambda: node.item(item).state == "failed")
        expected = error or f"file {WEIGHTS} is not on this node"
        assert expected in (node.item(item).error or "")
        assert node.item(item).excluded == (NODE,)


@pytest.mark.extended
@pytest.mark.parametrize("kind", ["selfplay", "training"])
async def test_node_with_wrong_answers_submits_nothing(tmp_path: Path, kind: str) -> None:
    async with open_node(tmp_path) as node:
        await node.propose(join_command("other"))
        games = put_blob(BlobStore(tmp_path / "blobs"), random_content(1, 1_000))
        await node.propose(RegisterShard(item=1, claim=1, shard=replace(shard(1), sha256=games)))
        item = await (node.queue(4_000) if kind == "selfplay" else node.add(training((games,))))
        worker = node.worker("good", 0.01 if kind == "selfplay" else 60.0)
        node.workspace.suspicion.error = "noise"
        async with node.run_worker(worker):
            await sleep_until(node.unregistered_shards if kind == "selfplay" else worker.progress)
            await worker.close("wrong answers")
        assert node.item(item).state == "pending" and not node.item(item).left
        assert list(node.state.shards.rows) == [games] and not node.unregistered_shards()


async def test_full_gpu_delays_work_without_using_an_attempt(tmp_path: Path) -> None:
    async with open_node(tmp_path) as node:
        item = await node.queue(max_attempts=1)
        worker = node.worker("gpu-full", 0.0)
        async with node.run_worker(worker):
            await sleep_until(worker.describe_gates)
            await worker.close("done")
        assert (node.item(item).state, node.item(item).attempts) == ("pending", 0)
