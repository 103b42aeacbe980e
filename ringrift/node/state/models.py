"""The model registry: networks, their matches and verdicts, and which of them a configuration uses.

Two facts are kept apart: the generator (newest candidate not shown worse; selfplay plays it) and
the champion (passed the promotion test). Matches are kept as histograms over openings; ratings are
computed from them, never stored.
"""

from bisect import insort
from collections.abc import Iterator
from typing import Annotated, Literal

import msgspec
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from ringrift.node.state.messages import Message
from ringrift.node.state.results import Done, Effect
from ringrift.node.state.table import Table
from ringrift.node.state.work import Count, EvaluationOutcome, TrainingOutcome
from ringrift.wire.events import (
    AnyEvent,
    ConfigModeChanged,
    EvaluationCompleted,
    ModelImported,
    ModelPublished,
)
from ringrift.wire.job import ConfigName, Sha256, Teacher

MAX_MODELS = 10_000
"""Most models in the registry."""
MAX_MATCHES = 64
"""Most opponents one model may have met."""

Line = Annotated[str, msgspec.Meta(max_length=200)]
Decision = Literal["promoted", "rejected", "undecided"]
Status = Literal["candidate", "generator", "champion", "rejected", "retired"]


class Check(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """One line of a promotion checklist; `passed` None when it could not be judged."""

    name: Line
    required: Line
    actual: Line
    passed: bool | None


class Verdict(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """A decision on a candidate: `against` is the champion it was measured with, None if none."""

    decision: Decision
    against: Sha256 | None
    checks: Annotated[tuple[Check, ...], msgspec.Meta(max_length=32)]
    reason: Annotated[str, msgspec.Meta(max_length=500)] | Message
    rolled_back: bool | UnsetType = UNSET


class Imported(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """Whence a network came that was trained elsewhere: `source` in the words of `by`, who brought
    it. Its file has so many `bytes`; `state` is the file of its optimiser."""

    source: Line
    by: str
    bytes: Count
    state: Sha256 | None


class Model(msgspec.Struct, frozen=True, kw_only=True, gc=False, array_like=True):
    """One network.

    `index` is the entry that published it, `item` the training item, `maker` the node that did it,
    `training` the figures of its fit. `games_seen` is the config's number of games when that item
    was opened. `matches` maps the opponent (baseline name or sha256) to the match. `copies` are the
    nodes that have its file, `state_copies` those with its optimiser's: both from format 3 on, once
    any of them said so.

    One that was `imported` has no item and no known `training`, has seen no game of this cluster,
    and its `maker` is the node that it came to. There are such from format 4 on.
    """

    sha256: Sha256
    config: ConfigName
    generation: int
    parent: Sha256 | None
    index: int
    at_ms: int
    item: int
    maker: str
    games_seen: int
    rows_seen: int
    training: TrainingOutcome | None
    matches: dict[str, EvaluationOutcome] = {}
    verdict: Verdict | None = None
    copies: tuple[str, ...] | UnsetType = UNSET
    state_copies: tuple[str, ...] | UnsetType = UNSET
    imported: Imported | UnsetType = UNSET

    @property
    def provenance(self) -> TrainingOutcome | Imported:
        """What names the file of its optimiser, and the length of its own."""
        if self.imported is not UNSET:
            return self.imported
        assert self.training is not None, self
        return self.training

    @property
    def promoted(self) -> bool:
        """Whether it is a champion, or was."""
        return self.verdict is not None and self.verdict.decision == "promoted"

    @property
    def rolled_back(self) -> bool:
        """Whether a rollback rejected it. It is never used again unless an operator promotes it."""
        return self.verdict is not None and self.verdict.rolled_back is True

    @property
    def holders(self) -> tuple[str, ...]:
        """The nodes that have its file, as far as they said."""
        return (self.maker,) if self.copies is UNSET else self.copies

    @property
    def state_holders(self) -> tuple[str, ...]:
        """The nodes that have the file of its optimiser, as far as they said."""
        return (self.maker,) if self.state_copies is UNSET else self.state_copies


def eligible_models(models: list[Model], row: "ConfigRow") -> list[Model]:
    """Return the models that are eligible as self-play model and training parent.

    Superseded models, and imported models that were never promoted, are eligible only if no other
    model is. Rolled-back models never are.
    """
    trusted = [model for model in models if is_trusted(model, row.champion)]
    current = [model for model in trusted if not row.supersedes(model)]
    return current or trusted or [model for model in models if not model.rolled_back]


def is_trusted(model: Model, champion: str | None) -> bool:
    """Whether a model was trained in this cluster or promoted, and has not been rolled back."""
    trusted = model.imported is UNSET or model.promoted or model.sha256 == champion
    return trusted and not model.rolled_back


class Models:
    """Models by sha256."""

    def __init__(self) -> None:
        self.rows: Table[str, Model] = Table("models")
        self._by_config: dict[str, list[tuple[int, str]]] = {}
        self._by_verdict: dict[tuple[str, Decision | None], list[tuple[int, str]]] = {}
        self._of_state: dict[str, str] = {}

    def for_config(self, config: str) -> list[Model]:
        """The models of a configuration, oldest generation first."""
        return [self.rows[sha256] for _, sha256 in self._by_config.get(config, ())]

    def newest_first(self, config: str) -> Iterator[Model]:
        """The models of a configuration, for who needs few of them."""
        return (self.rows[sha256] for _, sha256 in reversed(self._by_config.get(config, [])))

    def with_verdict(self, config: str, decision: Decision | None) -> list[Model]:
        """Those of a configuration that were decided on like this, or not yet; oldest first."""
        return [self.rows[sha256] for _, sha256 in self._by_verdict.get((config, decision), ())]

    def champion_before(self, row: "ConfigRow") -> Model | None:
        """Return the champion that a rollback restores, or None if there was none."""
        for sha256 in reversed(row.former_champions or ()):
            if sha256 in self.rows and sha256 != row.champion:
                return self.rows[sha256]
        # Older promotions are recorded only in verdicts.
        promoted = self.with_verdict(row.name, "promoted")
        champion = next((model for model in promoted if model.sha256 == row.champion), None)
        if champion is None:
            return promoted[-1] if promoted else None
        replaced = self.rows.get((champion.verdict and champion.verdict.against) or "")
        if replaced is not None and not replaced.rolled_back:
            return replaced
        earlier = promoted[: promoted.index(champion)]
        return earlier[-1] if earlier else None

    def find_by_optimizer_state(self, sha256: str) -> Model | None:
        """The model whose fit left this file of its optimiser."""
        return self.rows.get(self._of_state.get(sha256, ""))

    def index_row(self, model: Model) -> None:
        """Take note of a row that came in."""
        for order in self._orders(model):
            insort(order, (model.generation, model.sha256))
        if model.provenance.state is not None:
            self._of_state[model.provenance.state] = model.sha256

    def publish(self, model: Model) -> tuple[AnyEvent, ...]:
        """Enter a new network; the caller has made sure that it is new and that there is room."""
        assert model.sha256 not in self.rows and len(self.rows) < MAX_MODELS
        self.rows[model.sha256] = model
        self.index_row(model)
        config, sha256, generation = model.config, model.sha256, model.generation
        match model.provenance:
            case TrainingOutcome(rows=rows):
                event = ModelPublished(
                    config=config, model=sha256, generation=generation, rows=rows
                )
            case Imported(source=source):
                event = ModelImported(
                    config=config, model=sha256, generation=generation, source=source
                )
        return (event,)

    def remove(self, sha256: str) -> bool:
        """Take a model out that was decided on; returns whether it was there."""
        model = self.rows.get(sha256)
        if model is None or model.verdict is None:
            return False
        for order in self._orders(model):
            order.remove((model.generation, sha256))
        if model.provenance.state is not None:
            self._of_state.pop(model.provenance.state, None)
        del self.rows[sha256]
        return True

    def record_match(
        self, sha256: str, opponent: str, outcome: EvaluationOutcome, *, piece: bool = False
    ) -> tuple[AnyEvent, ...]:
        """Enter a match; the first one against an opponent counts, but every piece of one."""
        model = self.rows[sha256]
        before = model.matches.get(opponent)
        if before is None:
            if len(model.matches) >= MAX_MATCHES:
                return ()
            outcome = replace(outcome, early=True) if piece else outcome
        elif piece:
            outcome = before.plus(outcome)
        else:
            return ()
        self.rows[sha256] = replace(model, matches=model.matches | {opponent: outcome})
        wins = sum(won * openings for won, openings in enumerate(outcome.histogram))
        games = (len(outcome.histogram) - 1) * sum(outcome.histogram)
        return (
            EvaluationCompleted(
                config=model.config, model=sha256, opponent=opponent, wins=wins, games=games
            ),
        )

    def set_verdict(self, sha256: str, verdict: Verdict) -> Model:
        """Record a model's verdict, replacing any earlier verdict."""
        model = self.rows[sha256]
        self._orders(model)[1].remove((model.generation, sha256))
        self.rows[sha256] = decided = replace(model, verdict=verdict)
        insort(self._orders(decided)[1], (model.generation, sha256))
        return decided

    def _orders(self, model: Model) -> tuple[list[tuple[int, str]], list[tuple[int, str]]]:
        """Where a model is listed: with all of its configuration, and with those judged alike."""
        decision = None if model.verdict is None else model.verdict.decision
        return (
            self._by_config.setdefault(model.config, []),
            self._by_verdict.setdefault((model.config, decision), []),
        )


Mode = Literal["active", "paused"]


class Retirement(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """Shards up to log index `through` have been outside the training window since `since_ms`."""

    through: int
    since_ms: int


class ConfigRow(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """One configuration.

    `generation` counts published models. `generator` plays selfplay (None: untrained), `champion`
    passed the promotion test. `games_fitted` and `rows_fitted` are the totals that the newest fit
    had before it: what came since is new. `teacher` is the baseline whose games it began with.

    Added in format 10:
        former_champions: Replaced champions that a rollback can restore, most recent last.
        rolled_back: The most recently rolled-back champions, whose files are kept.
        superseded_through: The newest generation when the lineage last restarted at a champion.
        training_reset: Log index at which the training parent or data was last changed manually.
        retirement: The shards that are waiting for their grace period to end.
    """

    name: ConfigName
    mode: Mode
    generation: int = 0
    generator: Sha256 | None = None
    champion: Sha256 | None = None
    games_fitted: int = 0
    rows_fitted: int = 0
    teacher: Teacher | UnsetType = UNSET
    former_champions: tuple[Sha256, ...] | UnsetType = UNSET
    rolled_back: tuple[Sha256, ...] | UnsetType = UNSET
    superseded_through: int | UnsetType = UNSET
    training_reset: int | UnsetType = UNSET
    retirement: Retirement | UnsetType = UNSET

    def supersedes(self, model: Model) -> bool:
        """Whether the lineage restarted at another model after this model was published."""
        return model.generation <= (self.superseded_through or 0) and model.sha256 != self.champion


class Configs:
    """Configurations by name."""

    def __init__(self) -> None:
        self.rows: Table[str, ConfigRow] = Table("configs")

    def is_active(self, config: str) -> bool:
        """Whether new work of this configuration may be started."""
        row = self.rows.get(config)
        return row is not None and row.mode == "active"

    def set_mode(self, config: str, mode: Mode) -> Effect:
        row = self.rows.get(config)
        if row is not None and row.mode == mode:
            return Effect(Done.of("config_mode_unchanged", config=config, mode=mode))
        self.rows[config] = (
            ConfigRow(name=config, mode=mode)
            if row is None
            else msgspec.structs.replace(row, mode=mode)
        )
        return Effect(
            Done.of("config_mode_changed", config=config, mode=mode),
            (ConfigModeChanged(config=config, mode=mode),),
        )
