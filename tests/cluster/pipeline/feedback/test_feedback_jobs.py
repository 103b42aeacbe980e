"""End to end: a planted signal passes the controllers, state machine and worker, and changes a job.

The job process is a stand-in that records its spec. Loops that act on self-play shares are observed
through the mix of games that a node claims.
"""

import tempfile
from collections import Counter
from pathlib import Path

import msgspec
import pytest
import trio
from msgspec.structs import replace

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.state import ClusterState
from ringrift.node.data.blobs import BlobStore
from ringrift.node.raft.replica import CommitResult
from ringrift.node.runtime.loops import LoopRecord
from ringrift.wire.job import JobSpec, SelfplayJob, TrainingJob
from tests.support.cluster.pipeline.feedback import (
    DUPLICATES,
    EVEN_MATCH,
    GOOD,
    LOST_MATCH,
    OTHER,
    REPETITIVE,
    FeedbackCluster,
)
from tests.support.cluster.state.cluster import CONFIG, join_command, make_abilities
from tests.support.node.worker.harness import NODE, WorkerHarness
from tests.support.waiting import sleep_until

RECORDING_JOB = """
import sys
from pathlib import Path

draft = Path(__file__).with_name("draft")
draft.write_text(sys.stdin.readline())
draft.rename(draft.with_name("spec.json"))
sys.stdin.read()
"""


class LedgerWorker(WorkerHarness):
    """A real worker whose proposals are applied directly to a `FeedbackCluster`."""

    def __init__(self, cluster: FeedbackCluster, directory: Path) -> None:
        self.cluster, self.directory = cluster, directory
        self.record, self.runs, self.leader_id = LoopRecord(), 0, NODE
        member = cluster.state.members.rows.get(NODE)
        self.boot = 1 if member is None else member.boot + 1
        cluster.ledger.do(join_command(NODE, self.boot))
        blobs = BlobStore(directory / "blobs")
        for sha256, content in cluster.files.items():
            blobs.path(sha256).parent.mkdir(parents=True, exist_ok=True)
            blobs.path(sha256).write_bytes(content)

    @property
    def state(self) -> ClusterState:
        return self.cluster.state

    async def propose(self, command: c.Command) -> CommitResult:
        await trio.lowlevel.checkpoint()
        result = self.cluster.ledger.do(command)
        return CommitResult(self.state.index, result)


def start_job(cluster: FeedbackCluster, controller: str) -> JobSpec:
    """Queue work with a controller, and return the spec that a worker sends to the job process."""

    async def run(directory: Path) -> bytes:
        harness, spec = LedgerWorker(cluster, directory), directory / "spec.json"
        assert cluster.run_controller(controller)
        for item in list(cluster.state.work.pending()):
            cluster.ledger.do(c.ReleaseWork(item=item.id))  # Only this worker runs.
        with trio.fail_after(60):
            async with harness.run_worker(harness.worker("good", 0.0)):
                await sleep_until(spec.exists)
        return spec.read_bytes()

    with tempfile.TemporaryDirectory() as folder, pytest.MonkeyPatch.context() as patch:
        script = Path(folder) / "record.py"
        script.write_text(RECORDING_JOB)
        patch.setattr("tests.support.node.worker.harness.FAKE_JOB", script)
        spec = trio.run(run, Path(folder))
    cluster.cancel_live_work()
    return msgspec.json.decode(spec, type=JobSpec)


def start_selfplay(cluster: FeedbackCluster) -> SelfplayJob:
    job = start_job(cluster, "populator")
    assert isinstance(job, SelfplayJob)
    return job


def start_training(cluster: FeedbackCluster) -> TrainingJob:
    cluster.play(*[next(cluster.state.shards.newest_first(CONFIG)).facts.quality] * 3)
    job = start_job(cluster, "training-trigger")
    assert isinstance(job, TrainingJob)
    return job


def get_intensity(job: TrainingJob) -> tuple[float, float, int]:
    return job.max_reuse, job.learning_rate, job.batch_size


def measure_claimed_odds(cluster: FeedbackCluster) -> float:
    """Return the games of `CONFIG` per game of `OTHER` among the jobs that a large node claims."""
    member = cluster.state.members.rows.get("large")
    join = join_command("large", member.boot + 1 if member else 1)
    boot_record = replace(join.boot_record, abilities=replace(make_abilities(), slots=96, cores=96))
    cluster.ledger.do(replace(join, boot_record=boot_record))
    cluster.configure(selfplay_games_per_item=512)
    cluster.run_controller("populator")
    games = Counter[str]()
    for number in cluster.ledger.claim(100, "large", boot_record.boot).items:
        item = cluster.state.work.rows[number]
        games[item.config] += item.payload.games
    cluster.cancel_live_work()
    return games[CONFIG] / games[OTHER]


def measure_share_effect(cluster: FeedbackCluster, loop: str) -> float:
    """Return the factor by which enabling a loop changes the mix of claimed games."""
    for config in (CONFIG, OTHER):
        cluster.measure_game_time(config)
    enabled = measure_claimed_odds(cluster)
    cluster.configure(**{f"feedback_{loop}": False})
    return enabled / measure_claimed_odds(cluster)


@pytest.mark.extended
def test_healthy_cluster_runs_jobs_with_the_default_settings() -> None:
    cluster = FeedbackCluster()
    cluster.challenge(EVEN_MATCH)
    selfplay, training = start_selfplay(cluster), start_training(cluster)
    assert (selfplay.temperature, selfplay.opponent, selfplay.opponent_share) == (1, None, 0)
    assert (*get_intensity(training), training.weighting) == (3, 3e-3, 128, "uniform")


@pytest.mark.extended
def test_low_quality_reduces_training_intensity() -> None:
    cluster = FeedbackCluster()
    cluster.play(REPETITIVE, REPETITIVE)
    assert get_intensity(start_training(cluster)) == pytest.approx((1.5, 3e-3 * 0.5**0.5, 64))
    cluster.configure(feedback_quality=False)
    assert get_intensity(start_training(cluster)) == (3, 3e-3, 128)


@pytest.mark.extended
def test_shard_of_duplicates_is_excluded_from_training() -> None:
    cluster = FeedbackCluster()
    poor, good = cluster.play(DUPLICATES, GOOD)
    shards = {shard.sha256 for shard in start_training(cluster).shards}
    assert good in shards and poor not in shards


def test_critical_quality_drop_raises_the_temperature() -> None:
    cluster = FeedbackCluster()
    cluster.play(REPETITIVE, REPETITIVE)
    assert start_selfplay(cluster).temperature == 1.5


@pytest.mark.extended
def test_loss_anomalies_raise_the_temperature_until_training_recovers() -> None:
    cluster = FeedbackCluster()
    cluster.train(spikes=8)
    cluster.train(spikes=8)
    assert start_selfplay(cluster).temperature == 1.5
    assert start_training(cluster).learning_rate == pytest.approx(3e-3 * (1.25 / 1.5) ** 2)
    cluster.configure(feedback_exploration=False)
    assert start_selfplay(cluster).temperature == 1
    cluster.configure(feedback_exploration=True)
    cluster.train()
    assert start_selfplay(cluster).temperature == 1.25
    for _ in range(3):
        cluster.train()
    assert start_selfplay(cluster).temperature == 1


def test_stall_raises_the_temperature() -> None:
    cluster = FeedbackCluster()
    for _ in range(10):
        cluster.challenge(EVEN_MATCH, games=200)
    assert start_selfplay(cluster).temperature == pytest.approx(1.21)


def test_regression_raises_the_share_of_claimed_games() -> None:
    cluster = FeedbackCluster(OTHER)
    cluster.challenge(LOST_MATCH)
    assert measure_share_effect(cluster, "regression") == pytest.approx(1.5, rel=0.1)


def test_repeated_regressions_restart_training_from_the_champion() -> None:
    cluster = FeedbackCluster()
    for _ in range(3):
        cluster.challenge(LOST_MATCH)
    assert start_selfplay(cluster).temperature == 1.5
    parent = start_training(cluster).parent
    assert parent is not None and parent.sha256 == cluster.champion


def test_rejections_raise_the_share_of_claimed_games() -> None:
    cluster = FeedbackCluster(OTHER)
    for _ in range(3):
        cluster.challenge(EVEN_MATCH)
    assert measure_share_effect(cluster, "promotion") == pytest.approx(1.6, rel=0.15)


@pytest.mark.extended
@pytest.mark.parametrize(
    ("wins", "factor"),
    [((40, 70, 100, 130), 1.25), ((130, 100, 70, 40), 0.75)],
    ids=["rising", "falling"],
)
def test_elo_velocity_changes_the_share_of_claimed_games(wins, factor) -> None:
    cluster = FeedbackCluster(OTHER)
    for number, won in enumerate(wins, 1):
        model = cluster.train(games=1_000 * number)
        cluster.ledger.record(model, "heuristic-2", 160 - won, 40, won)
    assert measure_share_effect(cluster, "velocity") == pytest.approx(factor, rel=0.1)


def test_operator_settings_reach_the_jobs() -> None:
    cluster = FeedbackCluster()
    cluster.configure(
        temperature=0.8, opponent="heuristic-1", opponent_share=0.1, weighting="opponent_elo"
    )
    cluster.ledger.record(cluster.champion, "heuristic-2", 5, 10, 5)
    cluster.play(GOOD, source=cluster.train(spikes=8))
    selfplay, training = start_selfplay(cluster), start_training(cluster)
    assert selfplay.temperature == pytest.approx(0.8 * 1.25)
    assert (selfplay.opponent, selfplay.opponent_share) == ("heuristic-1", 0.1)
    assert training.weighting == "opponent_elo"
    assert dict(training.source_elos) == {cluster.newest[:12]: 1200, "untrained": 400}
