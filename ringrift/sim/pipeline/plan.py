"""The topology, settings and faults of one seed."""

import random
from dataclasses import dataclass
from typing import Final, Literal, get_args

from ringrift.base.format import format_duration
from ringrift.cluster.state.formats import MIN_WORKING_FORMAT, NEWEST

Scenario = Literal[
    "churn",
    "crashing",
    "full_disk",
    "slow",
    "limit_values",
    "inflating",
    "suppressing",
    "forking",
    "lone_gpu",
    "report_and_leave",
    "rewrite_verdict",
    "cancel_tasks",
    "operator",
    "checkpoints",
]
SCENARIOS: Final[tuple[Scenario, ...]] = get_args(Scenario)
"""Seeds take these in turn, so that any range of seeds covers them evenly."""
Consensus = Literal["auto", "required"]

CONFIG: Final = "hex8_2p"
VOTERS: Final = 3
DEFAULT_HOURS: Final = 3
LARGE_FLEET_WORKERS: Final = 20

_WORKER_COUNTS: Final[dict[Scenario, tuple[int, ...]]] = {
    "churn": (3, 4, 4, 8),
    "crashing": (3, 3, 4),
    "full_disk": (3, 3, 4),
    "slow": (3, 4, 5),
    "inflating": (2, 3, 4, 7),
    "suppressing": (4, 5, 7),
    "forking": (3, 4, 5),
    "report_and_leave": (3, 3, 4),
    "operator": (1, 2, 4, 5),
    "checkpoints": (2, 3),
}
"""Fleet sizes by scenario. With three evaluators, a panel has no member to spare."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """What a seed simulates.

    Attributes:
        scenario: The main fault. Most scenarios affect one worker.
        gpu_workers: How many of the workers have a GPU.
        first_format: The newest state format that the nodes support until `upgrade_at_s`.
        game_s: The duration of a game with `evaluation_simulations` on the fastest worker.
        stay_s: The mean time until an honest worker is replaced, or None if workers stay.
        term_s: The mean time until the leader crashes, or None if it never does.
        has_mixed_backends: Whether a replayed game can end differently on another worker.
        step_s: The interval at which the controllers and nodes act.
    """

    scenario: Scenario
    consensus: Consensus
    workers: int
    gpu_workers: int
    first_format: int
    upgrade_at_s: float
    game_s: float
    stay_s: float | None
    term_s: float | None
    has_mixed_backends: bool
    duration_s: float
    step_s: float

    def __str__(self) -> str:
        stay = "permanent" if self.stay_s is None else f"mean stay {format_duration(self.stay_s)}"
        return (
            f"{self.scenario}, {self.consensus}, {self.workers} workers ({self.gpu_workers} with "
            f"a GPU, {stay}), format {self.first_format}, {self.game_s:.1f} s per game"
        )


def generate_plan(seed: int, nodes: int | None, hours: int) -> Plan:
    """Return a seed's plan. If `nodes` is None, the seed also selects the number of workers."""
    rng = random.Random(f"plan {seed}")
    scenario = SCENARIOS[seed % len(SCENARIOS)]
    workers = rng.choice(_WORKER_COUNTS.get(scenario, (4, 5)))
    if nodes is not None:
        workers = nodes - VOTERS
    is_large = workers >= LARGE_FLEET_WORKERS
    game_s = rng.uniform(0.3, 1.0)
    stay_s = rng.choice((None, None, 3600.0))
    if scenario == "churn":
        # A test then lasts about as long as a worker stays.
        game_s = 2.0
        stay_s = 360.0
    if scenario == "checkpoints":
        game_s = 0.1
    term_s = 3600.0
    if is_large:
        stay_s = term_s = 4 * 3600.0
    first_format = rng.choice((MIN_WORKING_FORMAT, MIN_WORKING_FORMAT, NEWEST, NEWEST))
    gpu_workers = rng.choice((0, 0, 0, 0, 1, workers))
    return Plan(
        scenario=scenario,
        consensus="required" if seed // len(SCENARIOS) % 3 == 2 else "auto",
        workers=workers,
        gpu_workers=0 if scenario == "lone_gpu" else gpu_workers,
        first_format=first_format,
        upgrade_at_s=0.0 if first_format == NEWEST else rng.uniform(900, 1800),
        game_s=game_s,
        stay_s=stay_s,
        # An election restarts the timer that ends a hung job.
        term_s=None if scenario == "slow" else term_s,
        has_mixed_backends=rng.random() < 0.5,
        duration_s=3600.0 * hours,
        step_s=30.0 if is_large else 20.0,
    )
