"""Report configurations that have plateaued or whose games are of low quality. Performs no I/O."""

from collections.abc import Iterator
from itertools import takewhile
from typing import Final

import msgspec

from ringrift.cluster.pipeline.cluster.tracks import find_track
from ringrift.cluster.pipeline.selfplay.allocation import Shares
from ringrift.cluster.state.state import ClusterState
from ringrift.node.health.observed import Observation
from ringrift.node.health.scan import Scan
from ringrift.settings.schema import FACTOR_RANGE, get_config_factor
from ringrift.wire.actions import ShareSettings
from ringrift.wire.problems import kinds
from ringrift.wire.views import FEEDBACK_SETTING, FixStep, ProblemView

PLATEAU_S = 86_400.0
PLATEAU_REJECTIONS = 5
"""A configuration has plateaued if at least five candidates fail to beat the champion in a day."""
SUGGESTED_INCREASE: Final = 2.0


def detect(scan: Scan) -> Iterator[ProblemView]:
    """Yield each active configuration's plateau and data quality problem, if it has them."""
    for config in scan.active_configs:
        yield from _detect_plateau(scan.state, scan.observed, config)
        yield from _detect_poor_data(scan.observed.shares, config)


def _raise_factor(factors: tuple[str, ...], config: str) -> list[str]:
    """Return `CONFIG=FACTOR` entries with one factor raised, or none if it is at its limit."""
    current = get_config_factor(config, factors)
    raised = min(FACTOR_RANGE[1], SUGGESTED_INCREASE * current)
    others = [entry for entry in factors if entry.partition("=")[0].strip().lower() != config]
    return [*others, f"{config}={raised:g}"] if raised > current else []


def _detect_plateau(
    state: ClusterState, observed: Observation, config: str
) -> Iterator[ProblemView]:
    """Report a configuration whose candidates have failed to beat the champion for a day."""
    champion = state.models.rows.get(state.configs.rows[config].champion or "")
    if champion is None:
        return
    newest = state.models.newest_with_verdict(config, "rejected")
    rejected = [
        model
        for model in takewhile(lambda model: model.generation > champion.generation, newest)
        if model.verdict is not None
        and model.verdict.against == champion.sha256
        and find_track(state, model) == find_track(state, champion)
    ]
    age_s = observed.age_s(rejected[-1].at_ms) if rejected else None
    if age_s is not None and age_s >= PLATEAU_S and len(rejected) >= PLATEAU_REJECTIONS:
        step, remedy = _suggest_plateau_fix(observed.shares, config)
        yield kinds.NO_STRONGER.build(
            f"{len(rejected)} candidates failed to beat generation {champion.generation}",
            config,
            fix=(step, FixStep(text="Check its Elo curve", command=("tui", "--screen", "models"))),
            since_s=age_s,
            remedy=remedy,
        )


def _suggest_plateau_fix(shares: Shares, config: str) -> tuple[FixStep, ShareSettings | None]:
    """Suggest a larger network or, if growth cannot be enabled, a larger share of self-play."""
    settings = shares.settings
    if settings is not None and not settings.feedback_growth and not settings.network:
        step = FixStep(text="Allow a larger network", command=("feedback", "on", "growth"))
        return step, ShareSettings(values=((FEEDBACK_SETTING.format("growth"), "true"),))
    entries = settings and len(shares.views) > 1 and _raise_factor(settings.priorities, config)
    if entries:
        command = ("config", "set", f"pipeline.priorities={','.join(entries)}")
        remedy = ShareSettings(
            values=(("pipeline.priorities", msgspec.json.encode(entries).decode()),)
        )
        return FixStep("Give it more self-play", command), remedy
    return FixStep(text="More games, longer searches or a larger network may help"), None


def _detect_poor_data(shares: Shares, config: str) -> Iterator[ProblemView]:
    """Report a critical drop in data quality, or a quality low enough to reduce training."""
    quality = shares.quality.get(config)
    if quality is None or (quality.dropped_from is None and quality.factor == 1):
        return
    kind = kinds.QUALITY_LOW
    because = f"the newest games score {quality.score:.0%}"
    if quality.dropped_from is not None:
        kind = kinds.QUALITY_DROP
        because += f", down from {quality.dropped_from:.0%}"
    fix = (
        FixStep("Check the automatic response", ("feedback",)),
        FixStep("Look for a recent change of settings", ("config", "history")),
        FixStep("Find the source of the games", ("games", "list", "--config", config)),
    )
    yield kind.build(because, config, fix=fix)
