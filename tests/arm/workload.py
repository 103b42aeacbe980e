"""Seeded computations whose results must not depend on the CPU's architecture."""

from collections.abc import Iterator, Mapping
from unittest.mock import patch

import numpy as np
import torch

from ringrift.builtin import get_model_path
from ringrift.cluster.state.formats import NEWEST
from ringrift.engine.baselines import BASELINES, RANDOM_NAME
from ringrift.engine.config import CONFIGS, Config
from ringrift.engine.kernels import apply_move, new_scratch, write_planes
from ringrift.engine.state import new_state, tables_for
from ringrift.engine.verify import verify_file
from ringrift.node.worker.check_work import build_worker_jobs
from ringrift.train.check import long_jobs, stages
from ringrift.train.check.cases import Case, list_cases
from ringrift.train.data.batches import BatchBuilder
from ringrift.train.data.dataset import build_dataset
from ringrift.train.data.replay import Referee
from ringrift.train.games.match import play_match
from ringrift.train.games.player import Player, baseline, match_player
from ringrift.train.inference.evaluator import load_evaluator
from ringrift.train.job import run_job
from ringrift.train.network.weights import load_weights
from ringrift.train.training.distributed import single_process_group
from ringrift.train.training.learner import Learner
from ringrift.wire.check import STORED_STAGES
from ringrift.wire.job import JobSpec
from tests.arm.comparison import Result
from tests.support.paths import ROOT
from tests.support.released.scenarios import FIRST_FORMAT
from tests.support.released.transcript import render
from tests.support.train.shards import play_record, shard_header

Results = Iterator[tuple[str, Result]]

CONFIG = Config("hex8", 2)
POSITIONS = 3
MOVES_BETWEEN_POSITIONS = 20
BATCH_SIZE = 8


def compute_results() -> Results:
    """Yield each result with its name."""
    # With AVX-512, the host would record the signatures of other tiles than ARM needs.
    with patch.object(torch.backends.cpu, "get_cpu_capability", lambda: "DEFAULT"):
        yield from _run_engine()
        for config in CONFIGS:
            yield from _run_inference(config)
        yield from _run_search()
        yield from _run_training_step()
        yield from _run_known_answers()
    yield "state digests", "".join(render(scenario, NEWEST, NEWEST) for scenario in FIRST_FORMAT)


def _play(config: Config, player: Player) -> str:
    t = tables_for(config)
    match = play_match(
        t,
        player,
        baseline(RANDOM_NAME, t),
        seed=1,
        openings=1,
        stopping=lambda: False,
        progress=lambda *_: None,
    )
    return repr(match.finals)


def _run_engine() -> Results:
    report = verify_file(ROOT / "ringrift/doctor/golden.jsonl", lambda _: None)
    yield "recorded games", repr((report.steps, report.differences))
    for config in CONFIGS:
        yield f"{config.name} games", _play(config, baseline(RANDOM_NAME, tables_for(config)))
    for name in BASELINES:
        yield f"{name} games", _play(CONFIG, baseline(name, tables_for(CONFIG)))


def _run_inference(config: Config) -> Results:
    t = tables_for(config)
    row = new_state(t)
    scratch = new_scratch(t)
    referee = Referee(t)
    rng = np.random.default_rng(0)
    planes = np.zeros((POSITIONS, t.planes, t.height, t.width), np.float32)
    for position in planes:
        for _ in range(MOVES_BETWEEN_POSITIONS):
            apply_move(t, row, int(rng.choice(referee.legal_moves(row))), scratch)
        write_planes(t, row, position, scratch)
    logits, values = load_evaluator(config, get_model_path(config.name), seed=0).evaluate(planes)
    yield f"{config.name} logits", logits
    yield f"{config.name} values", values


def _run_search() -> Results:
    evaluator = load_evaluator(CONFIG, get_model_path(CONFIG.name), seed=0)
    yield "searched games", _play(CONFIG, match_player(tables_for(CONFIG), evaluator, 4, slots=2))


def _run_training_step() -> Results:
    data = build_dataset(CONFIG, shard_header(CONFIG.name, 0, 1), [play_record(CONFIG, 0, seed=0)])
    batch = BatchBuilder(data).build(np.arange(BATCH_SIZE) * data.rows // BATCH_SIZE, 0.0)
    _, network = load_weights(get_model_path(CONFIG.name), CONFIG)
    learner = Learner(network, single_process_group(), "float32")
    yield "losses", np.array(learner.forward_backward([batch], learning=True).sums)
    yield "gradients", learner.optimizer.grad.numpy().copy()
    assert learner.step(1e-3, BATCH_SIZE)
    yield "losses after a step", np.array(learner.forward_backward([batch], learning=True).sums)


def _list_short_cases(worker_jobs: Mapping[str, JobSpec]) -> Iterator[Case]:
    """Omit the long jobs, which take hours under emulation and have no numbers to compare."""
    return (it for it in list_cases(worker_jobs) if it.run.__module__ != long_jobs.__name__)


def _run_known_answers() -> Results:
    for stage in STORED_STAGES:
        with patch.object(stages, "list_cases", _list_short_cases):
            error = stages.run_stage(stage, run_job, worker_jobs=build_worker_jobs()).error
        assert not error, error
        yield f"known answers: {stage}", error
