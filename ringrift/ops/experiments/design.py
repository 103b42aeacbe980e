"""Turn an experiment's options into its arms and runs, and say what it will cost and detect."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from ringrift.base.errors import UserError
from ringrift.base.format import format_duration, plural
from ringrift.engine.config import Config
from ringrift.ops.learn.directory import Limits, RunDirectory
from ringrift.ops.learn.prepare import RunRequest, load_new_settings
from ringrift.ops.learn.settings import DEFAULT_PROFILE
from ringrift.ops.learn.start_model import StartModel
from ringrift.settings.differences import format_assignments, list_differences, list_values
from ringrift.stats.comparison import estimate_detectable_elo

MAX_SEEDS: Final = 100
MAX_VARIANTS: Final = 99
RUN_STARTUP_S: Final = 15.0
"""The time that a run needs to start and stop, which its budget does not include."""
MATCH_STARTUP_S: Final = 10.0
DECISIONS_PER_GAME: Final = {"hex8": 40, "square8": 45, "square19": 350, "hexagonal": 450}
"""The searched moves of a two-player match game, roughly."""
MATURE_RUN_DEVIATION: Final = 15.0
YOUNG_RUN_DEVIATION: Final = 80.0
"""The assumed standard deviation of Elo among equal runs, from a model and from random weights."""


@dataclass(frozen=True, slots=True)
class ExperimentRequest:
    """An experiment. The fields are the options of `ringrift experiment`."""

    out: Path
    start: str | None
    config: str | None
    profile: str | None
    env: Mapping[str, str]
    assignments: Mapping[str, str]
    variants: Sequence[Mapping[str, str]]
    cpu_s: float
    seeds: int
    seed: int
    openings: int
    move_ms: float
    cores: int


@dataclass(frozen=True, slots=True)
class Arm:
    """The control or a variant.

    Attributes:
        changes: The variant's value of each setting that differs.
        control: The control's values of those settings.
    """

    name: str
    request: RunRequest
    changes: dict[str, object]
    control: dict[str, object]

    def describe(self) -> str:
        if not self.changes:
            return "the same settings as the control"
        return f"{format_assignments(self.changes)} (control: {format_assignments(self.control)})"


@dataclass(frozen=True, slots=True)
class Run:
    """One seed of one arm. `number` and `seed` start at 1."""

    number: int
    arm: Arm
    seed: int
    directory: RunDirectory
    request: RunRequest

    @property
    def name(self) -> str:
        return f"{self.arm.name}/seed-{self.seed}"


@dataclass(frozen=True, slots=True)
class Design:
    """The arms, with the control first, and their runs in the order in which they start."""

    request: ExperimentRequest
    config: str
    start: StartModel | None
    arms: list[Arm]
    runs: list[Run]

    @property
    def limits(self) -> Limits:
        return Limits(cpu_s=self.request.cpu_s)

    def list_runs(self, arm: Arm) -> list[Run]:
        return [run for run in self.runs if run.arm is arm]


def build_design(request: ExperimentRequest, start: StartModel | None, files: Path) -> Design:
    """Check every arm's settings and list the runs. `files` holds those of `start`."""
    if not 1 <= len(request.variants) <= MAX_VARIANTS:
        raise UserError(f"Expected 1 to {MAX_VARIANTS} variants, got {len(request.variants)}")
    if any("worker.slots" in each for each in (request.assignments, *request.variants)):
        raise UserError("Each run has one core, so worker.slots would have no effect. Use --cores")
    base = RunRequest(
        request.config,
        None,
        request.profile or str(DEFAULT_PROFILE),
        request.env,
        request.assignments,
        start,
        None if start is None else files,
    )
    control = load_new_settings(base)
    config = control.pipeline.configs[0]
    base = replace(base, config=config)
    arms = [Arm("control", base, {}, {})]
    for number, assignments in enumerate(request.variants, 1):
        variant = replace(base, assignments={**request.assignments, **assignments})
        changes = list_differences(load_new_settings(variant), control)
        before = {name: list_values(control)[name] for name in changes}
        arms.append(Arm(f"variant-{number}", variant, changes, before))
    return Design(request, config, start, arms, _list_runs(request, arms))


def _list_runs(request: ExperimentRequest, arms: Sequence[Arm]) -> list[Run]:
    """Alternate the arms, so that a change in the machine's load affects them alike."""
    runs: list[Run] = []
    for seed in range(1, request.seeds + 1):
        for index, arm in enumerate(arms):
            # No two runs share a seed, because the interval assumes that they are independent.
            unique = (request.seed * (MAX_VARIANTS + 1) + index) * (MAX_SEEDS + 1) + seed
            directory = RunDirectory(request.out / arm.name / f"seed-{seed}")
            run = Run(len(runs) + 1, arm, seed, directory, replace(arm.request, seed=unique))
            runs.append(run)
    return runs


def describe_design(design: Design, remaining_s: Sequence[float]) -> list[str]:
    """Describe the arms, the duration and the sensitivity.

    Args:
        design: The experiment.
        remaining_s: The CPU time that each unfinished run has left.
    """
    request = design.request
    config = Config.parse(design.config)
    variants = design.arms[1:]
    games = request.openings * config.players * (1 if config.players == 2 else 2)
    origin = "random weights" if design.start is None else design.start.label
    rounds = math.ceil(len(remaining_s) / request.cores)
    training_s = rounds * (RUN_STARTUP_S + sum(remaining_s) / max(1, len(remaining_s)))
    game_s = DECISIONS_PER_GAME[config.board] * config.players / 2 * request.move_ms / 1000
    matches_s = len(variants) * request.seeds * (MATCH_STARTUP_S + games * game_s) / request.cores
    deviation = YOUNG_RUN_DEVIATION if design.start is None else MATURE_RUN_DEVIATION
    detectable = estimate_detectable_elo(request.seeds, games, config.players, deviation)
    plan = (
        f"Each arm trains {request.seeds} seeds for {format_duration(request.cpu_s)} of CPU time "
        f"({plural(len(design.runs), 'run')}). Each seed plays its control in "
        f"{plural(games, 'game')} at {request.move_ms:g} ms per move."
    )
    duration = (
        f"This takes about {format_duration(training_s + matches_s, coarse=True)} on "
        f"{plural(request.cores, 'idle core')}, including "
        f"{format_duration(matches_s, coarse=True)} of matches."
    )
    sensitivity = (
        f"It can detect a difference of about {detectable:.0f} Elo, if equal runs vary by "
        f"{deviation:.0f}. More --seeds or --openings detect smaller ones."
    )
    arms = [f"  {arm.name}: {arm.describe()}" for arm in variants]
    return [f"Experiment on {config.name} from {origin}", *arms, plan, duration, sensitivity]
