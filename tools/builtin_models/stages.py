"""The steps that a recipe consists of, and the record that each leaves in a model file."""

from collections.abc import Sequence
from dataclasses import dataclass

import msgspec

from ringrift.train.base.model_export import TrainingStage
from ringrift.train.network.weights import WeightsInfo


class Selfplay(msgspec.Struct, frozen=True):
    """A set of self-play games. The fields are those of `SelfplayJob`."""

    games: int
    full_simulations: int = 12
    full_considered: int = 6
    full_fraction: float = 1.0
    cheap_simulations: int = 2
    cheap_considered: int = 2
    random_openings: float = 0.9
    opening_turns: int = 3
    branch_share: float = 0.3
    balanced_openings: bool = True
    shorten_decided: bool = True
    greedy: bool = True


class Training(msgspec.Struct, frozen=True):
    """Consecutive training jobs that share one optimizer.

    Attributes:
        samples: The number of samples to draw, divided equally among the jobs.
        learning_rates: The learning rate of each job.
        window: Train on the games of this many stages: the current one and its most recent
            ancestors of the same configuration.
        batch_size: Samples per step.
        fine_tune: Leave the batch norm statistics unchanged.
    """

    samples: int
    learning_rates: tuple[float, ...] = (1.5e-3, 7e-4, 2e-4)
    window: int = 1
    batch_size: int = 128
    fine_tune: bool = True


class Settings(msgspec.Struct, frozen=True):
    """What a stage does after converting its parent. By default, it does nothing else."""

    selfplay: tuple[Selfplay, ...] = ()
    training: Training | None = None


@dataclass(frozen=True, slots=True)
class Stage:
    """Convert `parent` to `config` if necessary, play games with it, and train it on them.

    A stage without a parent starts from the recipe's initial model.
    """

    config: str
    parent: "Stage | None"
    settings: Settings

    @property
    def lineage(self) -> tuple["Stage", ...]:
        """The stages that lead to this one, oldest first and including itself."""
        return (*(self.parent.lineage if self.parent else ()), self)

    @property
    def seed(self) -> str:
        return f"{self.config}/{len(self.lineage)}"

    def is_recorded_in(self, records: Sequence[TrainingStage]) -> bool:
        """Return whether `records` describe exactly this stage's lineage."""
        recorded = [(each.config, msgspec.convert(each.settings, Settings)) for each in records]
        return recorded == [(each.config, each.settings) for each in self.lineage]


class RecordedInfo(WeightsInfo, frozen=True, kw_only=True):
    """The metadata of a built-in model. `training` lists its stages, oldest first."""

    training: tuple[TrainingStage, ...]
