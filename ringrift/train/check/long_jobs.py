"""Check that a long job still follows its input near its end.

Rounding errors grow over thousands of steps, so these jobs have no stored results. Each case
instead compares a job's last quarter with what came before.
"""

from pathlib import Path
from statistics import median
from typing import Final

import torch
from torch import Tensor

from ringrift.engine.baselines import HEURISTIC_NAME
from ringrift.train.check.case_jobs import CaseJobs
from ringrift.train.check.workloads import ANCHOR
from ringrift.train.data.shards import GameRecord, read_shard
from ringrift.train.network.weights import load_checkpoint, load_state
from ringrift.wire.job import EvaluationDone, Progress, Weights

TRAINING_SAMPLES: Final = 81_920
"""Its last quarter is several half-lives of the weight average, and beyond every warm-up."""
SELFPLAY_GAMES: Final = 160
MATCH_OPENINGS: Final = 40
LATE_SHARE: Final = 0.75
_BATCH_SIZE: Final = 256
_MIN_MOVEMENT: Final = 0.02
"""The change in the last quarter, relative to that before it. A sound job has 0.15 to 0.3."""
_MAX_LAG: Final = 0.7
"""The published weights' distance from the final ones, relative to the earlier average's."""
_EVEN_VALUE_MARGIN: Final = 0.02


def check_training(jobs: CaseJobs) -> None:
    """Compare a job's published weights with its checkpoint from three quarters of the way."""
    directory = jobs.directory / "checkpoints"
    earlier: dict[str, Tensor] = {}

    def read_checkpoint(progress: Progress) -> None:
        if not earlier and progress.done >= LATE_SHARE * TRAINING_SAMPLES:
            [path] = directory.glob("*.checkpoint")
            earlier.update((name, it.clone()) for name, it in load_checkpoint(path)[0].items())

    jobs.on_progress = read_checkpoint
    done = jobs.train(
        new_rows=TRAINING_SAMPLES,
        max_reuse=1,
        batch_size=_BATCH_SIZE,
        learning_rate=0.001,
        checkpoint_dir=str(directory),
    )
    assert done and done.state_path and done.state_sha256, done
    final, _ = load_state(Path(done.state_path), done.state_sha256)
    parent = jobs.load(ANCHOR)
    published = jobs.load(Weights(done.sha256, done.path)).state_dict()
    groups = {
        "weights": [name for name, _ in parent.named_parameters()],
        "statistics": [name for name in published if ".running_" in name],
    }
    facts: dict[str, bool] = {}
    for group, names in groups.items():
        start = _join(parent.state_dict(), names)
        before = _join(earlier, names, "network/")
        after = _join(final, names, "network/")
        moved = torch.dist(before, after) / torch.dist(start, before)
        average = _join(earlier, names, "average/")
        lag = torch.dist(_join(published, names), after) / torch.dist(average, after)
        facts[f"training changes the {group}"] = bool(moved > _MIN_MOVEMENT)
        facts[f"the published {group} follow training"] = bool(lag < _MAX_LAG)
    jobs.keep_facts(facts)


def check_selfplay(jobs: CaseJobs) -> None:
    """Switch to a model that finds every position even, after three quarters of the games."""
    network = jobs.load(ANCHOR)
    for parameter in network.parameters():
        parameter.detach().zero_()
    neutral = jobs.save(network)

    def switch_model(progress: Progress) -> None:
        if progress.done >= LATE_SHARE * SELFPLAY_GAMES:
            jobs.next_model = neutral

    jobs.on_progress = switch_model
    shards = jobs.play(games=SELFPLAY_GAMES, full_simulations=2, full_considered=2, reloadable=True)
    games = [game for it in shards for game in read_shard(Path(it.path), it.sha256)[1]]
    early = [game for game in games if game.models == (ANCHOR.sha256,)]
    late = [game for game in games if game.models == (neutral.sha256,)]
    follows = bool(early and late) and _is_even(late) and not _is_even(early)
    are_new = len({game.moves for game in games}) > 0.95 * SELFPLAY_GAMES
    jobs.keep_facts({"self-play follows its latest model": follows, "games differ": are_new})


def check_match(jobs: CaseJobs) -> None:
    """Replay a match's last opening as a job of its own."""
    whole = jobs.match(ANCHOR, HEURISTIC_NAME, openings=MATCH_OPENINGS)
    last = jobs.match(ANCHOR, HEURISTIC_NAME, first_opening=MATCH_OPENINGS - 1)
    assert isinstance(whole, EvaluationDone) and isinstance(last, EvaluationDone), (whole, last)
    repeats = (whole.blocks[-1:], whole.finals[-1:]) == (last.blocks, last.finals)
    jobs.keep_facts({"a match's last opening can be replayed": repeats})


def _join(tensors: dict[str, Tensor], names: list[str], prefix: str = "") -> Tensor:
    return torch.cat([tensors[prefix + name].flatten() for name in names])


def _is_even(games: list[GameRecord]) -> bool:
    values = (float(row.root_value[0]) for game in games for row in game.rows if row.full)
    return median(abs(value - 0.5) for value in values) < _EVEN_VALUE_MARGIN
