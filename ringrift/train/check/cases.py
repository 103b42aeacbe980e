"""The cases of the stage `variants`, which tests a release on everything that a cluster runs.

They are built from the registries of configurations, search rules, baselines, presets and so on. A
test fails if a kind of job, or a field of its spec, has no case.
"""

import math
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final, get_args

from ringrift.builtin import get_baseline_name, get_model_path, ladder
from ringrift.engine.baselines import BASELINES, HEURISTIC_NAME, RANDOM_NAME
from ringrift.engine.board_sizes import is_large_board
from ringrift.engine.config import BOARDS, CONFIGS, Config
from ringrift.train.base.model_export import inspect_model_file
from ringrift.train.check import long_jobs
from ringrift.train.check.answers import Answer
from ringrift.train.check.case_jobs import BATCH_SIZE, CaseJobs
from ringrift.train.check.workloads import ANCHOR, GAMES, RunJob
from ringrift.train.data.sampling import STRATEGIES
from ringrift.train.inference.conversion import upgrade_lookahead
from ringrift.train.network import architecture_for, initial_network
from ringrift.train.network.architecture import PRESETS
from ringrift.wire.job import (
    INDEXED_SEED_PREFIX,
    UNDECIDED_SEED_PREFIX,
    JobSpec,
    LookaheadVersion,
    SearchRule,
    Teacher,
    Weights,
)
from ringrift.wire.presets import LOOKAHEAD_PRESETS, LOOKAHEAD_TRUNKS

_RULES: Final[tuple[SearchRule, ...]] = get_args(SearchRule)
_VERSIONS: Final[tuple[LookaheadVersion, ...]] = get_args(LookaheadVersion)
_SEED_PREFIXES: Final = ("00000000", INDEXED_SEED_PREFIX, UNDECIDED_SEED_PREFIX)
_MULTIPLAYER: Final = "hex8_3p"
"""With two players, many mistakes about seats cancel out."""


@dataclass(frozen=True, slots=True)
class Case:
    """A few jobs on one game configuration, which pass or fail together."""

    subject: str
    run: Callable[[CaseJobs], object]
    config: str = ladder.MODEL_CONFIG

    @property
    def name(self) -> str:
        return f"{self.config} {self.subject}"

    def compute(self, run_job: RunJob, directory: Path, seed: int) -> list[Answer]:
        """Run the jobs in an empty directory, and return their answers."""
        jobs = CaseJobs(run_job, directory, self.config, seed)
        self.run(jobs)
        return jobs.answers


def list_cases(worker_jobs: Mapping[str, JobSpec]) -> Iterator[Case]:
    """Yield every case, including one for each job that the worker's handlers have built."""
    for subject, job in worker_jobs.items():
        yield Case(subject, partial(CaseJobs.run_as_built, job=job), job.config)
    for config in CONFIGS:
        # Each board and each player count meets both search rules and both kinds of match.
        turn = list(BOARDS).index(config.board) + config.players
        learn = partial(_learn, rule=_RULES[turn % len(_RULES)])
        yield Case("self-play and training", learn, config.name)
        prefix = _SEED_PREFIXES[turn % len(_SEED_PREFIXES)]
        if turn % 2:
            yield Case("match", _play_match, config.name)
        else:
            yield Case("panel task", partial(_play_panel_task, prefix=prefix), config.name)
    for rule in _RULES:
        for version in _VERSIONS:
            search = partial(_search_deeply, rule=rule, version=version)
            yield Case(f"{rule} search with lookahead {version}", search)
        yield Case(f"uncompiled {rule} search", partial(_search_uncompiled, rule=rule), "hex8_4p")
    for teacher in get_args(Teacher):
        yield Case(f"warm start with {teacher}", partial(_start_training, teacher=teacher))
    # The other baselines play in warm starts or on large boards, and anchors in every check.
    for name in BASELINES:
        if name not in (RANDOM_NAME, *get_args(Teacher)):
            yield Case(f"match against {name}", partial(_play_baseline, name=name))
    # Shards have no stored weights.
    for name in _cover(STRATEGIES):
        yield Case(f"{name} weighting", partial(_train_weighted, weighting=name))
    for preset in _cover({name: [*it, _has_lookahead(name)] for name, it in PRESETS.items()}):
        yield Case(f"{preset} training", partial(_train_preset, preset=preset), _MULTIPLAYER)
    yield Case("resumed self-play", _resume_selfplay, _MULTIPLAYER)
    yield Case("resumed match", _resume_match, _MULTIPLAYER)
    yield Case("resumed training", _resume_training)
    yield Case("continued training", _continue_training)
    yield Case("training from a teacher", _train_from_teacher)
    yield Case("training on a full window", _train_on_full_window)
    yield Case("match with unequal simulations", _play_unequal_match, _MULTIPLAYER)
    yield Case("match against the built-in model", _play_builtin_model)
    yield Case("served match", _play_served_match)
    yield Case("transfer from square8_4p", _transfer_back)
    yield Case("late training", long_jobs.check_training)
    yield Case("late self-play", long_jobs.check_selfplay)
    yield Case("late match", long_jobs.check_match)


def _cover(registry: Mapping[str, Collection[object]]) -> Iterator[str]:
    """Yield a few entries that together have every component of a registry."""
    covered: set[object] = set()
    for name in sorted(registry, key=lambda name: -len(registry[name])):
        if not covered.issuperset(registry[name]):
            covered.update(registry[name])
            yield name


def _has_lookahead(preset: str) -> bool:
    return preset in LOOKAHEAD_PRESETS or preset in LOOKAHEAD_TRUNKS


def _learn(jobs: CaseJobs, rule: SearchRule) -> None:
    model = jobs.transfer()
    jobs.evaluate(model)
    shards = jobs.play(model, games=1 if is_large_board(jobs.config.name) else 2, rule=rule)
    jobs.train(model, shards=shards, lookahead_version=_VERSIONS[-1])


def _play_match(jobs: CaseJobs) -> None:
    model = jobs.transfer()
    jobs.match(model, _choose_opponent(jobs, model))


def _play_panel_task(jobs: CaseJobs, prefix: str) -> None:
    model = jobs.transfer()
    seats = jobs.config.players
    # Each seat plays another opening.
    games = tuple(seat * seats + seat for seat in reversed(range(seats)))
    if is_large_board(jobs.config.name):
        games = games[:1]
    opponent = _choose_opponent(jobs, model)
    jobs.match(model, opponent, games=games, seed=f"{prefix}{jobs.seed}", judge=model)


def _choose_opponent(jobs: CaseJobs, model: Weights) -> Weights | str:
    if is_large_board(jobs.config.name):
        return RANDOM_NAME  # A game between two models would take seconds.
    return _upgrade(jobs, model)


def _upgrade(jobs: CaseJobs, model: Weights, version: LookaheadVersion = _VERSIONS[-1]) -> Weights:
    return jobs.save(upgrade_lookahead(jobs.load(model), version))


def _search_deeply(jobs: CaseJobs, rule: SearchRule, version: LookaheadVersion) -> None:
    jobs.play(
        _upgrade(jobs, ANCHOR, version),
        rule=rule,
        full_simulations=48,
        full_considered=16,
        cheap_simulations=8,
        cheap_considered=4,
        full_fraction=0.3,
        opening_turns=1,
        sampled_turns=3,
        temperature=0.8,
    )


def _search_uncompiled(jobs: CaseJobs, rule: SearchRule) -> None:
    """Run the search loop of GPUs and the largest networks. `scout` uses it only with threads."""
    jobs.play(jobs.transfer(), games=1, rule=rule, threads=2)


def _start_training(jobs: CaseJobs, teacher: Teacher) -> None:
    shards = jobs.play(None, games=1, teacher=teacher)
    jobs.train(None, shards=shards, preset="scout", lookahead=True, lookahead_version=_VERSIONS[-1])


def _play_baseline(jobs: CaseJobs, name: str) -> None:
    jobs.match(ANCHOR, name, simulations=12, undecided_openings=False)


def _train_weighted(jobs: CaseJobs, weighting: str) -> None:
    shards = (GAMES, *jobs.play(games=1, teacher="heuristic-2"))
    elos = ((ANCHOR.sha256[:12], 1500), ("0" * 12, 700))
    jobs.train(shards=shards, weighting=weighting, source_elos=elos)


def _train_preset(jobs: CaseJobs, preset: str) -> None:
    """Train a miniature with every kind of layer. The largest preset would need a gigabyte."""
    full = architecture_for(jobs.config, preset)
    network = initial_network(
        jobs.config,
        jobs.seed,
        preset,
        channels=int(PRESETS["scout"]["channels"]),  # Another width needs its own kernels.
        blocks=min(full.blocks, max(1, full.pooling_every)),
        attention=min(full.attention, 1),
        dropout=0.0,  # PyTorch draws other masks on ARM.
        outlook=_has_lookahead(preset),
        owner=True,
        eliminations=True,
    )
    model = jobs.save(network)
    jobs.train(model, shards=jobs.play(jobs.transfer(), teacher="heuristic-2"))


def _resume_selfplay(jobs: CaseJobs) -> None:
    model = jobs.transfer()
    play = partial(
        jobs.play,
        model,
        games=6,
        parallel_games=3,
        games_per_shard=2,
        ongoing=True,
        reloadable=True,
        branch_share=0.5,
        opponent=HEURISTIC_NAME,
        opponent_share=0.5,
    )
    carry = str(jobs.directory / "first.carry")
    jobs.stop_at = 2
    play(carry=carry)
    jobs.stop_at = math.inf
    jobs.next_model = _upgrade(jobs, model)
    play(carry=str(jobs.directory / "second.carry"), adopt=(carry,), seed=f"{jobs.seed + 1:032x}")


def _resume_match(jobs: CaseJobs) -> None:
    model = jobs.transfer()
    match = partial(jobs.match, model, HEURISTIC_NAME, simulations=0, judge=model)
    jobs.stop_at = 8
    match(openings=3)
    jobs.stop_at = math.inf
    match(openings=2, first_opening=2, reverse=True)


def _resume_training(jobs: CaseJobs) -> None:
    """Resume from the job's own checkpoint, and then as another node would."""
    own = jobs.directory / "own"
    for steps in (1, 2):
        jobs.stop_at = steps * BATCH_SIZE
        jobs.train(checkpoint_dir=str(own))
    jobs.stop_at = math.inf
    [path] = own.glob("*.checkpoint")
    checkpoint = Weights("0" * 64, str(path))
    jobs.train(checkpoint_dir=str(jobs.directory / "other"), checkpoint=checkpoint)


def _continue_training(jobs: CaseJobs) -> None:
    train = partial(jobs.train, export_dir=str(jobs.directory / "samples"), precision="auto")
    done = train(fine_tune=True, max_reuse=8.5)
    assert done and done.state_sha256 and done.state_path, done
    state = Weights(done.state_sha256, done.state_path)
    model = Weights(done.sha256, done.path)
    train(model, parent_state=state, window_rows=30, max_reuse=12, max_seconds=8)


def _train_from_teacher(jobs: CaseJobs) -> None:
    jobs.train(None, teacher=ANCHOR, preset="scout", lookahead_version=_VERSIONS[-1])


def _train_on_full_window(jobs: CaseJobs) -> None:
    """Train on several shards with validation games, of which the oldest no longer fit."""
    shards = jobs.play(teacher="heuristic-2", games=48, games_per_shard=12, opening_turns=10)
    for weighting in ("uniform", "late_game"):  # Only a weighting reads the whole window.
        jobs.train(shards=(*shards, GAMES), window_rows=800, weighting=weighting)


def _play_unequal_match(jobs: CaseJobs) -> None:
    model = jobs.transfer()
    jobs.match(model, _upgrade(jobs, model), simulations=8, opponent_simulations=3)


def _play_builtin_model(jobs: CaseJobs) -> None:
    file = inspect_model_file(get_model_path(jobs.config.name))
    jobs.match(ANCHOR, get_baseline_name(file.sha256))


def _play_served_match(jobs: CaseJobs) -> None:
    jobs.match(ANCHOR, ANCHOR, simulations=8, opponent_simulations=4, served=True)


def _transfer_back(jobs: CaseJobs) -> None:
    target = jobs.config
    jobs.config = source = Config("square8", 4)
    model = jobs.transfer()
    jobs.config = target
    jobs.evaluate(jobs.transfer(model, source.name))
