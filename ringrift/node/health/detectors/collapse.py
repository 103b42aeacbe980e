"""Report configurations in which one seat wins nearly every self-play game. Performs no I/O."""

from collections.abc import Iterator

from ringrift.node.health.observed import Observation
from ringrift.node.runtime.settings import FACTOR_RANGE, PipelineSettings, get_config_factor
from ringrift.node.state.state import ClusterState
from ringrift.wire.views import FixStep, ProblemView

SIMULATION_INCREASE = 2.0


def find_collapses(state: ClusterState, observed: Observation) -> Iterator[ProblemView]:
    """Yield a warning for each active configuration whose self-play has collapsed."""
    for config, stats in observed.game_stats.items():
        seat, shares = stats.dominant_seat, stats.seat_shares
        if seat is None or seat >= len(shares) or not state.configs.is_active(config):
            continue
        yield ProblemView(
            kind="selfplay_collapsed",
            severity="warning",
            what=f"self-play has collapsed for {config}",
            because=f"seat {seat + 1} won {shares[seat]:.0%} of the last {sum(stats.seat_wins):,} "
            f"games from the standard start; an even share is {1 / len(shares):.0%}",
            so="the model learns little from games whose winner is known in advance",
            fix=(
                FixStep(
                    text="Watch the seat balance; later generations often find a defense",
                    command=("games", "stats", "--config", config),
                ),
                _suggest_deeper_search(observed.shares.settings, config),
            ),
            subject="config",
            about=config,
        )


def _suggest_deeper_search(settings: PipelineSettings | None, config: str) -> FixStep:
    """Suggest more simulations for one configuration, keeping the factors of the others."""
    factors = () if settings is None else settings.searches
    current = get_config_factor(config, factors)
    raised = min(FACTOR_RANGE[1], SIMULATION_INCREASE * current)
    if settings is None or raised == current:
        return FixStep(text="If it persists, raise pipeline.temperature to vary the openings")
    others = [entry for entry in factors if entry.partition("=")[0].strip().lower() != config]
    value = ",".join([*others, f"{config}={raised:g}"])
    return FixStep(
        text="If it persists, search deeper",
        command=("config", "set", f"pipeline.simulation_factors={value}"),
    )
