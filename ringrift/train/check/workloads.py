"""Compute the answers of the periodic check, with small seeded jobs on the rating anchor model.

The jobs take the path of real jobs, with the options that workers use.
"""

import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

import numpy as np
from numpy.typing import NDArray

from ringrift.builtin import ladder
from ringrift.engine.config import BOARDS, Config
from ringrift.engine.rng import seed_rng
from ringrift.engine.state import new_state, tables_for
from ringrift.train.base.context import JobContext
from ringrift.train.check.answers import Answer
from ringrift.train.check.fingerprints import hash_parts
from ringrift.train.data.positions import generate_positions
from ringrift.train.data.replay import Referee, play_random_turns
from ringrift.train.data.shards import GameRecord, read_shard
from ringrift.train.inference.backend import open_inference_backend
from ringrift.train.inference.evaluator import load_evaluator
from ringrift.train.network.weights import load_weights
from ringrift.train.search.search import SearchEvaluator
from ringrift.wire.check import Stage
from ringrift.wire.job import (
    EvaluationDone,
    EvaluationJob,
    Finished,
    JobLine,
    JobSpec,
    SelfplayDone,
    SelfplayJob,
    ShardWritten,
    TrainingDone,
    TrainingJob,
    Weights,
)

ANCHOR: Final = Weights(ladder.MODEL_SHA256, str(ladder.MODEL_PATH))
GAMES: Final = Weights(ladder.GAMES_SHA256, str(ladder.GAMES_PATH))
"""The input of the training job. It is stored, because self-play may differ between platforms."""
_CONFIG: Final = ladder.MODEL_CONFIG
_RUN_ID: Final = "c0ffee" + "0" * 26
_POSITIONS: Final = 16
_LOGITS_PER_POSITION: Final = 8
_RANDOM_TURNS: Final = 150
"""Long enough to finish a game on a small board."""
_OUTPUT_TOLERANCE: Final = 0.002
_GAME_TOLERANCE: Final = 0.02
_LOSS_TOLERANCE: Final = 0.005
_UPDATE_TOLERANCE: Final = 0.1
"""Adam scales tiny gradients up to full steps, so it amplifies their rounding errors."""

RunJob = Callable[[JobSpec, JobContext], Finished]


class Workloads:
    """The computations of the periodic stages. Files are written to `directory`."""

    def __init__(self, run_job: RunJob, directory: Path) -> None:
        self._run_job = run_job
        self._directory = str(directory)
        self.shards: list[ShardWritten] = []
        """The shards of the latest job."""

    def compute(self, stage: Stage) -> list[Answer]:
        """Return the answers of one of `STORED_STAGES` other than `variants`."""
        workloads: dict[Stage, Callable[[], Iterator[Answer]]] = {
            "rules": _play_random_games,
            "network": self._run_inference,
            "selfplay": self._run_selfplay,
            "match": self._run_matches,
            "training_job": self._run_training,
        }
        return list(workloads[stage]())

    def _run_inference(self) -> Iterator[Answer]:
        with open_inference_backend(_CONFIG) as make_evaluator:
            yield from describe_outputs(make_evaluator(ANCHOR, 0, _POSITIONS), _CONFIG)

    def _run_selfplay(self) -> Iterator[Answer]:
        job = SelfplayJob(
            _CONFIG,
            _RUN_ID,
            games=6,
            out_dir=self._directory,
            weights=ANCHOR,
            full_simulations=16,
            full_considered=8,
            cheap_simulations=4,
            cheap_considered=4,
            balanced_openings=True,
            shorten_decided=True,
            greedy=True,
        )
        self._run(job, SelfplayDone)
        for shard in self.shards:
            for game in read_shard(Path(shard.path), shard.sha256)[1]:
                yield _describe_game(f"{_CONFIG} self-play game {game.opened}", game)

    def _run_matches(self) -> Iterator[Answer]:
        yield from self._play_match("heuristic-2")
        yield from self._play_match("anchor-2")

    def _play_match(self, opponent: str) -> Iterator[Answer]:
        job = EvaluationJob(_CONFIG, _RUN_ID, ANCHOR, opponent, openings=2, simulations=4)
        done = self._run(job, EvaluationDone)
        name = f"the {_CONFIG} match against {opponent}"
        yield Answer(f"the list of openings in {name}", hash_parts(done.openings, done.rotations))
        for opening, block in enumerate(zip(done.blocks, done.finals, strict=True)):
            yield Answer(f"opening {opening} of {name}", hash_parts(block), is_game=True)

    def _run_training(self) -> Iterator[Answer]:
        job = TrainingJob(
            _CONFIG,
            _RUN_ID,
            out_dir=self._directory,
            shards=(GAMES,),
            new_rows=32,
            parent=ANCHOR,
            batch_size=32,
        )
        done = self._run(job, TrainingDone)
        losses = (done.policy_loss, done.value_loss)
        size = hash_parts(done.rows, done.rows_drawn, done.steps)
        yield Answer("the training loss", size, losses, _LOSS_TOLERANCE)
        trained = Weights(done.sha256, done.path)
        yield Answer("the change in the weights", "", _summarize_update(trained), _UPDATE_TOLERANCE)
        # The weights differ between CPUs by rounding, which 8 bits would magnify.
        config, path = Config.parse(_CONFIG), Path(trained.path)
        evaluator = load_evaluator(config, path, seed=0, sha256=trained.sha256, precision="float32")
        outputs = tuple(np.concatenate(_evaluate(evaluator, _CONFIG)).tolist())
        yield Answer("the trained model's output", "", outputs, _LOSS_TOLERANCE)

    def _run[R](self, job: JobSpec, result_type: type[R]) -> R:
        lines: list[JobLine] = []
        finished = self._run_job(job, JobContext(time.monotonic, lines.append, lambda: False))
        self.shards = [line for line in lines if isinstance(line, ShardWritten)]
        if finished.partial or not isinstance(finished.result, result_type):
            raise ValueError("the job stopped without a complete result")
        return finished.result


def describe_outputs(evaluator: SearchEvaluator, config: str) -> Iterator[Answer]:
    """Yield a model's outputs on fixed game positions."""
    for name, outputs in zip(("policy", "value"), _evaluate(evaluator, config), strict=True):
        values = tuple(outputs.tolist())
        yield Answer(f"the {config} model's {name} output", "", values, _OUTPUT_TOLERANCE)


def _evaluate(
    evaluator: SearchEvaluator, config: str
) -> tuple[NDArray[np.float32], NDArray[np.float32]]:
    """Return sums that cover all logits, and the utilities, of fixed positions."""
    planes = generate_positions(Config.parse(config), _POSITIONS).numpy()
    logits, values = evaluator.evaluate(planes)
    sums = [logits[:, first::_LOGITS_PER_POSITION].mean(1) for first in range(_LOGITS_PER_POSITION)]
    return np.concatenate(sums), values.reshape(-1)


def _summarize_update(trained: Weights) -> tuple[float, ...]:
    """Return the length of each parameter's change from the anchor, and a projection of it."""
    before, after = (
        load_weights(Path(model.path), Config.parse(_CONFIG), model.sha256)[1].parameters()
        for model in (ANCHOR, trained)
    )
    values: list[float] = []
    for old, new in zip(before, after, strict=True):
        change = (new - old).detach().numpy().reshape(-1)
        values += (float(np.linalg.norm(change)), float(change @ np.cos(np.arange(len(change)))))
    return tuple(values)


def _play_random_games() -> Iterator[Answer]:
    for board in BOARDS:
        for players in (2, 3, 4):
            config = Config(board, players)
            tables = tables_for(config)
            referee, state = Referee(tables), new_state(tables)
            choices, moves = play_random_turns(referee, state, _RANDOM_TURNS, seed_rng(players))
            ranking = () if len(choices) else referee.ranking(state)
            yield Answer(
                f"a random {config.name} game", hash_parts(moves, choices.tolist(), ranking)
            )


def _describe_game(name: str, game: GameRecord) -> Answer:
    """Describe a game by its moves and outcome, and by the training targets of its decisions."""
    searches = [(row.step, row.full, row.simulations, row.actions.tolist()) for row in game.rows]
    values: list[float] = []
    for row in game.rows:
        if row.full:
            # The mean position in the list of choices shows a policy that is in the wrong order.
            position = float(row.policy @ np.linspace(0, 1, len(row.policy)))
            values += (float(row.root_value[0]), float(row.policy.max()), position)
    digest = hash_parts(game.moves, game.winner, game.ranking, searches)
    return Answer(name, digest, tuple(values), _GAME_TOLERANCE, is_game=True)
