"""Look up models, and measure how much stronger their champions have become."""

from collections.abc import Iterable, Sequence
from functools import cached_property
from math import hypot
from typing import Final

from msgspec.structs import replace

from ringrift.present.text import player
from ringrift.wire.views import GainView, MatchView, ModelsView, ModelView

DAY_S: Final = 86_400


def average_gains(gains: Sequence[GainView]) -> GainView:
    """Return the mean of one or more independent gains."""
    count = len(gains)
    return GainView(
        sum(g.elo for g in gains) / count, hypot(*(g.standard_error for g in gains)) / count
    )


def label_matches(model: ModelView) -> list[tuple[str, MatchView]]:
    """Return all of a model's matches, each with the name of its kind."""
    return [
        *((_label_test(match), match) for match in model.matches),
        *(("rating", match) for match in model.rating_matches),
    ]


def _label_test(match: MatchView) -> str:
    if match.equal_time:
        return "equal time"
    return "sequential" if match.early else "fixed length"


class ModelIndex:
    """Models by hash and by game configuration, oldest first.

    Args:
        recent: Models with their details, including the champions and self-play models.
        history: An earlier list of all models without details, unless `recent` has them all.
    """

    def __init__(self, recent: ModelsView, history: ModelsView | None = None) -> None:
        self.recent = recent
        self.history = history
        self.detailed = {model.sha256 for model in recent.models}
        view = recent
        if history is not None:
            older = [model for model in history.models if model.sha256 not in self.detailed]
            merged = sorted([*older, *recent.models], key=lambda it: (it.config, it.generation))
            view = replace(recent, models=tuple(merged))
        self.view = view
        self.by_hash = {model.sha256: model for model in view.models}
        self.by_config: dict[str, list[ModelView]] = {}
        for model in view.models:
            self.by_config.setdefault(model.config, []).append(model)

    @property
    def is_consistent(self) -> bool:
        """Whether `history` lacks no model, and lists none that is gone or no longer current."""
        current = (it for it in self.view.models if it.is_current)
        is_complete = len(self.view.models) == sum(self.recent.counts.values())
        return is_complete and all(model.sha256 in self.detailed for model in current)

    def describe(self, name: str | None) -> str:
        """Describe a model by generation and hash, or a baseline by name."""
        model = self.by_hash.get(name or "")
        return player(name) if model is None else f"generation {model.generation} ({player(name)})"

    @cached_property
    def recent_champions(self) -> dict[str, list[ModelView]]:
        """Each configuration's rated champions, from the one of 24 hours ago to the current one."""
        found = {config: _list_recent_champions(m) for config, m in self.by_config.items()}
        return {config: champions for config, champions in found.items() if champions}

    @cached_property
    def gains(self) -> dict[str, GainView]:
        """Each configuration's Elo gain in 24 hours, or since its first champion if that is newer.

        A configuration without an earlier champion to compare with is omitted. An unchanged
        champion has a gain and an error of 0, which is not a measurement.
        """
        gains: dict[str, GainView] = {}
        for config, champions in self.recent_champions.items():
            then = champions[0].rating
            now = champions[-1].rating
            if champions[0] is not champions[-1]:
                error = champions[0].champion_gap_error
                if not error:  # From an older node, or fetched before the last promotion.
                    error = hypot(now.standard_error or 0.0, then.standard_error or 0.0)
                gains[config] = GainView((now.elo or 0.0) - (then.elo or 0.0), error)
            elif max(_list_promotion_ages(champions[0])) >= DAY_S:
                gains[config] = GainView(0.0, 0.0)
        return gains


def _list_promotion_ages(model: ModelView) -> tuple[float, ...]:
    """Return the seconds since each promotion, or since training if the node did not record any."""
    return model.promoted_s or (model.age_s or 0.0,)


def _list_recent_champions(models: Iterable[ModelView]) -> list[ModelView]:
    rated = [model for model in models if model.was_champion and model.rating.elo is not None]
    promotions = [(age_s, model) for model in rated for age_s in _list_promotion_ages(model)]
    promotions.sort(key=lambda promotion: -promotion[0])
    start = max((n for n, (age_s, _) in enumerate(promotions) if age_s >= DAY_S), default=0)
    champions = [model for _, model in promotions[start:]]
    current = [model for model in rated if model.status == "champion"]
    return champions if champions[-1:] == current else champions + current


NO_MODELS: Final = ModelIndex(ModelsView(at=0, anchor="", anchor_elo=0, models=(), baselines={}))
