"""Report configurations in which one seat wins nearly every self-play game. Performs no I/O."""

from collections.abc import Iterator

from ringrift.node.health.detectors.learning import raise_factor
from ringrift.node.health.scan import Scan
from ringrift.node.pipeline.selfplay.game_stats import get_usual_share
from ringrift.node.runtime.settings import PipelineSettings
from ringrift.wire.problems import kinds
from ringrift.wire.views import FixStep, ProblemView


def detect(scan: Scan) -> Iterator[ProblemView]:
    """Yield a warning for each active configuration whose self-play has collapsed."""
    for config, stats in scan.observed.game_stats.items():
        seat = stats.dominant_seat
        shares = stats.seat_shares
        if seat is None or seat >= len(shares) or not scan.state.configs.is_active(config):
            continue
        yield kinds.SELFPLAY_COLLAPSED.build(
            f"seat {seat + 1} won {shares[seat]:.0%} of the last {sum(stats.seat_wins):,} "
            f"games from the standard start; about {get_usual_share(config, seat):.0%} is usual",
            config,
            fix=(
                FixStep(
                    text="Watch the seat balance; later generations often find a defense",
                    command=("games", "stats", "--config", config),
                ),
                _suggest_deeper_search(scan.observed.shares.settings, config),
            ),
        )


def _suggest_deeper_search(settings: PipelineSettings | None, config: str) -> FixStep:
    factors = settings and raise_factor(settings.searches, config)
    if not factors:
        return FixStep("If it persists, raise pipeline.temperature to vary the openings")
    command = ("config", "set", f"pipeline.simulation_factors={','.join(factors)}")
    return FixStep("If it persists, search deeper", command)
