"""Work handlers: input files, job specs and result validation."""

import json
from pathlib import Path
from typing import get_args
from unittest.mock import MagicMock

import msgspec
import pytest
from msgspec.structs import asdict

from ringrift.cluster.state.features import Features
from ringrift.cluster.state.formats import NEWEST
from ringrift.cluster.state.work import (
    EqualTime,
    EvaluationOutcome,
    EvaluationWork,
    Item,
    Outcome,
    PanelTask,
    Payload,
    SelfplayOptions,
    SelfplayOutcome,
    SelfplayWork,
    TrainingOutcome,
    TrainingWork,
    TransferWork,
)
from ringrift.node.health.repairs import suggest_repair
from ringrift.node.worker.kinds import HANDLERS, get_handler, job_kind, list_input_files
from ringrift.node.worker.kinds.base import BuildContext, JobError, ResultContext
from ringrift.node.worker.kinds.selfplay import SelfplayHandler
from ringrift.node.worker.kinds.training import TrainingHandler
from ringrift.wire.job import (
    SERVED_SEED_PREFIX,
    UNDECIDED_SEED_PREFIX,
    EvaluationDone,
    EvaluationJob,
    JobSpec,
    SelfplayDone,
    SelfplayJob,
    ShardWritten,
    TrainingDone,
    TrainingJob,
)
from ringrift.wire.work_kinds import WORK_KINDS

MODEL, OTHER, SHARD = "1" * 64, "2" * 64, "3" * 64
RUN = "ab" * 16
OUT = Path("/out")


class FakeStore:
    """A blob store that has every file except `OTHER`."""

    def has(self, sha256: str) -> bool:
        return sha256 != OTHER

    def path(self, sha256: str) -> Path:
        return Path("/blobs") / sha256


def item(payload: Payload) -> Item:
    return Item(
        id=1, config="hex8_2p", priority=1, max_attempts=3, timeout_s=60, payload=payload,
        state="claimed", attempts=1, claim=None, error=None, queued_at_ms=0, ended_at_ms=None,
    )  # fmt: skip


def build_job(
    item: Item,
    *,
    run_id: str = RUN,
    threads: int = 1,
    cache_root: Path = Path("/kept"),
    state_format: int = 1,
) -> JobSpec:
    context = BuildContext(
        config=item.config,
        run_id=run_id,
        blobs=FakeStore(),
        out_dir=OUT,
        cache_root=cache_root,
        threads=threads,
        features=Features(state_format),
    )
    return get_handler(item).build_job(item.payload, context)


def validate(job: JobSpec, result: object, games: int, out_dir: Path = OUT) -> Outcome:
    context = ResultContext(out_dir=out_dir, registered_games=games)
    return HANDLERS[job_kind(job)].validate_result(job, result, context)


SELFPLAY = SelfplayWork(
    games=8, parallel_games=4, games_per_shard=4, full_simulations=16, full_considered=8,
    cheap_simulations=8, cheap_considered=4, full_fraction=0.5,
)  # fmt: skip
TRAINING = TrainingWork(
    shards=(SHARD,), parent=MODEL, new_rows=10, games_seen=8, rows_seen=10, learning_rate=0.1,
    batch_size=4, max_reuse=2.0, window_rows=100,
)  # fmt: skip
EVALUATION = EvaluationWork(candidate=MODEL, opponent="random-1", openings=20, simulations=8)


def item_with(payload: Payload, **changes: object) -> Item:
    return item(msgspec.structs.replace(payload, **changes))


def test_every_kind_has_a_handler_and_structs() -> None:
    assert tuple(HANDLERS) == WORK_KINDS
    for union in (Payload, JobSpec, Outcome):
        tags = {struct.__struct_config__.tag for struct in get_args(union)}
        assert tags == {*WORK_KINDS, "transfer"} | ({"panel_task"} if union is Outcome else set())
    for kind, handler in HANDLERS.items():
        assert handler.result_type.__struct_config__.tag == kind


def test_selfplay_job_receives_all_payload_fields() -> None:
    job = build_job(item_with(SELFPLAY, weights=MODEL), threads=2)
    assert isinstance(job, SelfplayJob)
    assert job.weights is not None
    assert (job.weights.path, job.threads, job.run_id) == (f"/blobs/{MODEL}", 2, RUN)
    assert (job.carry, job.adopt, job.ongoing) == (f"/kept/hex8_2p/{RUN}.carry", (), True)
    for name in SelfplayWork.__struct_fields__:
        if name not in ("weights", "teacher", "options"):
            assert getattr(job, name) == getattr(SELFPLAY, name)


def test_selfplay_job_receives_the_feedback_options() -> None:
    options = SelfplayOptions(0.7, opponent="heuristic-2", opponent_share=0.25, rule="best-first")
    job = build_job(item(SELFPLAY.with_options(options)))
    assert {name: getattr(job, name) for name in options.__struct_fields__} == asdict(options)


def test_panel_task_receives_its_seed_and_games() -> None:
    task = PanelTask(stage=1, number=2, seed="cd" * 16, games=(4, 9))
    job = build_job(item_with(EVALUATION, task=task))
    assert (job.seed, job.games) == (task.seed, task.games)


def test_transfer_job_converts_from_the_source_configuration() -> None:
    job = build_job(item(TransferWork(MODEL, "square8_3p", by="n")))
    assert (job.source.sha256, job.source_config, job.config) == (MODEL, "square8_3p", "hex8_2p")


def test_training_job_receives_all_payload_fields() -> None:
    fields = {"weighting": "opponent_elo", "source_elos": (("a" * 12, 1500),), "fine_tune": True}
    work = item_with(TRAINING, parent_state=SHARD, track="gpu", **fields)
    job = build_job(work, threads=3)
    files = {"shards", "parent", "parent_state"}
    recorded = {"games_seen", "rows_seen", "rollback"}
    for name in {*TrainingWork.__struct_fields__} - files - recorded - {"track", "preset"}:
        assert getattr(job, name) == getattr(work.payload, name), name
    assert [it.sha256 for it in (*job.shards, job.parent, job.parent_state)] == [
        SHARD,
        MODEL,
        SHARD,
    ]
    assert (job.threads, Path(job.checkpoint_dir).name) == (3, "gpu")


def test_match_gives_each_player_its_own_budget() -> None:
    budgets = EqualTime(candidate=32, opponent=256)
    job = build_job(item_with(EVALUATION, opponent=SHARD, simulations=budgets, first_opening=40))
    assert (job.candidate.sha256, job.simulations) == (MODEL, 32)
    assert (job.opponent.sha256, job.opponent_simulations) == (SHARD, 256)
    assert (job.first_opening, job.openings) == (40, 20)


@pytest.mark.parametrize(
    ("changes", "is_served"),
    [
        ({"opponent": SHARD}, True),
        ({"opponent": "heuristic-2"}, False),
        ({"opponent": SHARD, "rating": "automatic"}, True),
        ({"opponent": "anchor-32", "rating": "automatic"}, False),
        ({"opponent": SHARD, "task": PanelTask(0, 0, SERVED_SEED_PREFIX, (0,))}, True),
        ({"opponent": SHARD, "task": PanelTask(0, 0, UNDECIDED_SEED_PREFIX, (0,))}, False),
    ],
)
def test_only_two_models_play_the_served_search(changes, is_served: bool) -> None:
    assert build_job(item_with(EVALUATION, **changes), state_format=NEWEST).served == is_served


@pytest.mark.parametrize(("weights", "teacher"), [(None, "heuristic-3"), (MODEL, None)])
def test_teacher_is_used_only_without_a_model(weights: str | None, teacher: str | None) -> None:
    work = item_with(SELFPLAY, weights=weights, teacher="heuristic-3")
    job = build_job(work)
    assert isinstance(job, SelfplayJob)
    assert job.teacher == teacher


def test_selfplay_resumes_cached_unfinished_games(tmp_path: Path) -> None:
    carry_file = tmp_path / "hex8_2p" / "1.carry"
    carry_file.parent.mkdir()
    carry_file.touch()
    job = build_job(item(SELFPLAY), cache_root=tmp_path)
    assert isinstance(job, SelfplayJob)
    assert job.adopt == (str(carry_file),)


def test_training_job_receives_shards_and_settings() -> None:
    job = build_job(item(TRAINING))
    assert isinstance(job, TrainingJob)
    assert [shard.path for shard in job.shards] == [f"/blobs/{SHARD}"]
    assert (job.new_rows, job.max_reuse, job.window_rows) == (10, 2.0, 100)
    assert job.export_dir == "/kept/hex8_2p"
    assert job.parent_state is None


def test_training_job_receives_parent_optimizer_state() -> None:
    work = item_with(TRAINING, parent_state=SHARD)
    job = build_job(work)
    assert isinstance(job, TrainingJob)
    assert job.parent_state is not None
    assert job.parent_state.path == f"/blobs/{SHARD}"
    assert list_input_files(work) == (MODEL, SHARD)


def test_parent_of_a_new_architecture_becomes_the_teacher() -> None:
    work = item_with(TRAINING, preset="scout64")
    job = build_job(work)
    assert isinstance(job, TrainingJob)
    assert (job.parent, job.teacher.sha256, job.preset) == (None, MODEL, "scout64")


def test_training_outputs_model_and_optimizer_state() -> None:
    assert [file.sha256 for file in TrainingHandler().list_outputs(training_result())] == [OTHER]
    both = TrainingHandler().list_outputs(
        training_result(state_path="/out/y", state_sha256=SHARD, state_bytes=7)
    )
    assert both[1] == ("/out/y", SHARD, 7)


def test_opponent_can_be_baseline_or_model() -> None:
    by_name = build_job(item(EVALUATION))
    by_hash = build_job(item_with(EVALUATION, opponent=SHARD))
    assert isinstance(by_name, EvaluationJob)
    assert isinstance(by_hash, EvaluationJob)
    assert by_name.opponent == "random-1"
    assert not isinstance(by_hash.opponent, str)


def test_parts_of_a_match_share_a_seed() -> None:
    first, second = (
        build_job(item_with(EVALUATION, opponent=SHARD, first_opening=n), run_id=RUN[::direction])
        for n, direction in ((0, 1), (20, -1))
    )
    assert isinstance(first, EvaluationJob) and isinstance(second, EvaluationJob)
    assert first.seed == second.seed != ""
    assert (first.first_opening, second.first_opening) == (0, 20)


def test_rating_match_has_fresh_unfiltered_openings() -> None:
    test = build_job(item_with(EVALUATION, opponent=SHARD, first_opening=0))
    rating = build_job(item_with(EVALUATION, opponent=SHARD, first_opening=0, rating="automatic"))
    assert isinstance(test, EvaluationJob) and isinstance(rating, EvaluationJob)
    assert test.judge is not None and rating.judge is None
    assert rating.seed != test.seed and len(rating.seed) <= 64


def test_partial_match_is_accepted() -> None:
    job, handler = build_job(item(EVALUATION)), HANDLERS["evaluation"]
    result = EvaluationDone("random-1", (2, 1, 2), 2, 3, 6, 1.0)
    assert handler.accepts_partial_result(result)
    assert not handler.accepts_partial_result(None)
    assert validate(job, result, 0) == EvaluationOutcome.from_result(result)


@pytest.mark.parametrize(
    ("work", "blobs"),
    [
        (item_with(SELFPLAY, weights=None), ()),
        (item_with(SELFPLAY, weights=MODEL), (MODEL,)),
        (item_with(TRAINING, parent=None), (SHARD,)),
        (item_with(TRAINING, parent=MODEL, shards=(SHARD, OTHER, SHARD)), (MODEL, SHARD, OTHER)),
        (item(EVALUATION), (MODEL,)),
        (item_with(EVALUATION, opponent=OTHER), (MODEL, OTHER)),
        (item_with(EVALUATION, opponent=MODEL), (MODEL,)),
    ],
)
def test_input_files_are_listed_once(work: Item, blobs: tuple[str, ...]) -> None:
    assert list_input_files(work) == blobs


@pytest.mark.parametrize(
    "work",
    [
        item_with(SELFPLAY, weights=OTHER),
        item_with(TRAINING, shards=(SHARD, OTHER)),
        item_with(TRAINING, parent=OTHER),
        item_with(EVALUATION, candidate=OTHER),
        item_with(EVALUATION, opponent=OTHER),
    ],
)
def test_missing_input_raises_job_error(work: Item) -> None:
    with pytest.raises(JobError, match="not on this node"):
        build_job(work)


def test_architecture_is_read_from_the_model_file(tmp_path: Path) -> None:
    metadata = json.dumps({"architecture": {"blocks": 6, "channels": 160, "attention": 5}})
    header = json.dumps({"__metadata__": {"ringrift": metadata}}).encode()
    outcome = TrainingOutcome.from_result(training_result())
    (tmp_path / f"{outcome.model}.safetensors").write_bytes(
        len(header).to_bytes(8, "little") + header
    )
    job = build_job(item(TRAINING))
    named = validate(job, training_result(), 0, tmp_path)
    assert isinstance(named, TrainingOutcome) and named.architecture == "6 × 160, 5 attention"
    assert validate(job, training_result(), 0, tmp_path / "missing").architecture is None


def test_shard_from_wrong_run_or_kind_is_rejected() -> None:
    job = build_job(item(SELFPLAY))
    assert isinstance(job, SelfplayJob)
    line = ShardWritten(
        path="/out/x", sha256=SHARD, bytes=5, run_id=RUN, first_game=0, games=4, decisions=40,
        full_rows=10, steps=80,
    )  # fmt: skip
    assert SelfplayHandler().describe_shard(job, line).source == "untrained"
    with pytest.raises(JobError, match="run"):
        SelfplayHandler().describe_shard(job, msgspec.structs.replace(line, run_id="cd" * 16))
    with pytest.raises(JobError, match="unexpected shard"):
        HANDLERS["training"].describe_shard(build_job(item(TRAINING)), line)


def training_result(**changes: object) -> TrainingDone:
    done = TrainingDone(
        path="/out/x", sha256=OTHER, bytes=5, dataset_sha256=SHARD, rows=10, rows_drawn=20,
        steps=5, reuse=2.0, policy_loss=1.0, value_loss=0.5, holdout_policy_loss=None,
        holdout_value_loss=None, parameters_changed=True, seconds=1.0,
    )  # fmt: skip
    return msgspec.structs.replace(done, **changes)


def match_result(**changes: object) -> EvaluationDone:
    done = EvaluationDone(
        opponent="random-1", blocks=(2,) * 20, rotations=2, distinct_openings=20,
        distinct_games=40, seconds=1.0,
    )  # fmt: skip
    return msgspec.structs.replace(done, **changes)


def test_valid_results_become_outcomes() -> None:
    selfplay, training, evaluation = (
        build_job(item(payload)) for payload in (SELFPLAY, TRAINING, EVALUATION)
    )
    assert validate(selfplay, SelfplayDone(8, 80, 1.0), 8) == SelfplayOutcome(8, 80, 1.0)
    assert isinstance(validate(training, training_result(), 0), TrainingOutcome)
    frozen = build_job(item_with(TRAINING, learning_rate=0.0))
    assert validate(frozen, training_result(parameters_changed=False), 0)
    outcome = validate(evaluation, match_result(blocks=(2,) * 15 + (0,) * 5), 0)
    assert isinstance(outcome, EvaluationOutcome)
    assert outcome.histogram == (5, 0, 15)


@pytest.mark.parametrize(
    ("payload", "result", "registered", "message"),
    [
        (SELFPLAY, SelfplayDone(8, 80, 1.0), 4, "4 registered"),
        (SELFPLAY, SelfplayDone(4, 80, 1.0), 4, "8 requested"),
        (SELFPLAY, None, 0, "no result, expected SelfplayDone"),
        (SELFPLAY, match_result(), 8, "got EvaluationDone"),
        (TRAINING, training_result(rows=0), 0, "no samples"),
        (TRAINING, training_result(parameters_changed=False), 0, "changed no parameter"),
        (EVALUATION, match_result(opponent="heuristic-1"), 0, "expected random-1"),
        (EVALUATION, match_result(rotations=3), 0, "2 rotations"),
        (EVALUATION, match_result(blocks=(1,) * 21), 0, "20 openings"),
        (EVALUATION, match_result(blocks=(3,) * 20), 0, "3 wins"),
    ],
)
def test_invalid_results_are_rejected(
    payload: Payload,
    result: TrainingDone | EvaluationDone | SelfplayDone,
    registered: int,
    message: str,
) -> None:
    job = build_job(item(payload))
    with pytest.raises(JobError, match=message) as raised:
        validate(job, result, registered)
    assert "worker.command" in suggest_repair(str(raised.value), "worker", ()).text


@pytest.mark.parametrize(
    ("config", "samples", "version"),
    [("hex8_2p", 499_999, 1), ("hex8_2p", 500_000, 2), ("hexagonal_2p", 1, 2)],
)
def test_small_boards_start_with_the_cheaper_lookahead_features(config, samples, version):
    context = MagicMock(config=config, features=Features(NEWEST))
    job = TrainingHandler().build_job(MagicMock(rows_seen=samples), context)
    assert job.lookahead_version == version


def test_selfplay_fetches_a_model_opponent_and_can_play_without_it():
    handler = SelfplayHandler()
    plain = SelfplayWork(4, 2, 2, 8, 4, 4, 2, 1.0)
    work = plain.with_options(SelfplayOptions(opponent=MODEL, opponent_share=0.5))
    assert MODEL in list_input_files(item(work)) and MODEL in handler.list_optional_inputs(work)
    assert build_job(item(work)).opponent.sha256 == MODEL
    alone = build_job(item(handler.drop_inputs(work, {MODEL: OSError()})))
    assert (alone.opponent, alone.opponent_share) == (None, 0)
