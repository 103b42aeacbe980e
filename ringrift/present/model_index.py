"""Look up models by hash and by game configuration."""

from typing import Final

from msgspec.structs import replace

from ringrift.present.text import player
from ringrift.wire.views import MatchView, ModelsView, ModelView


def label_matches(model: ModelView) -> list[tuple[str, MatchView]]:
    """Return all of a model's matches, each with the name of its kind."""
    return [
        *((_label_test(match), match) for match in model.matches),
        *(("rating", match) for match in model.rating_matches),
    ]


def _label_test(match: MatchView) -> str:
    if match.equal_time:
        return "equal time"
    return "title test" if match.early else "fixed length"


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


NO_MODELS: Final = ModelIndex(ModelsView(at=0, anchor="", anchor_elo=0, models=(), baselines={}))
