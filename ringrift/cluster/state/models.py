"""The model registry: models, matches, verdicts, and each configuration's current models.

The self-play model (`generator`) is the newest candidate that is not significantly worse than the
champion. The champion has passed the promotion test. Matches are stored as histograms over
openings; ratings are computed from them and never stored.
"""

from bisect import insort
from collections.abc import Iterator
from collections.abc import Set as AbstractSet
from typing import Annotated, Literal

import msgspec
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from ringrift.cluster.state.messages import Message
from ringrift.cluster.state.results import Done, Effect
from ringrift.cluster.state.table import MAX_STORED_INT, Table
from ringrift.cluster.state.work import (
    MAIN_TRACK,
    RATING_PREFIX,
    Count,
    EqualTimeOutcome,
    EvaluationOutcome,
    ServedOutcome,
    TrainingOutcome,
)
from ringrift.wire.actions import TitleName
from ringrift.wire.endorsements import Endorsement
from ringrift.wire.events import (
    AnyEvent,
    ConfigModeChanged,
    EvaluationCompleted,
    ModelImported,
    ModelPublished,
    ModelTransferred,
)
from ringrift.wire.job import ConfigName, Sha256, Teacher
from ringrift.wire.panels import Certificate, Evidence, Votes

MAX_MODELS = 10_000
MAX_MATCHES = 64
"""Maximum number of opponents recorded per model."""

Line = Annotated[str, msgspec.Meta(max_length=200)]
Decision = Literal["promoted", "rejected", "undecided"]
Status = Literal["candidate", "generator", "champion", "rejected", "retired"]
TitleTests = dict[TitleName, Sha256 | None]
"""The titles for which a model has been tested, each with its holder at the time (format 18)."""


class Check(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """One promotion check. `passed` is None if the result is inconclusive."""

    name: Line
    required: Line
    actual: Line
    passed: bool | None


class ArchivedDetails(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """What remains of a verdict's checks and evidence once they have moved to an evidence file.

    Attributes:
        file: The hash of the evidence file.
        attempt: `Terms.attempt` of its panel, or 0 if it had none.
        members: The size of its panel.
        approvals: The approvals in its certificate, or 0 if it has none.
    """

    file: Sha256
    attempt: Count
    members: Count
    approvals: Count


class Verdict(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """The decision on a candidate.

    Attributes:
        against: The champion at the time, if any.
        nodes: The number of nodes whose games it rests on, or 0 if that is unknown (format 14).
        evidence: The results of its panel, if it had one (format 14).
        votes: The panel's votes on a promotion. With `evidence`, they form its certificate.
        endorsement: A voter's signature of the certificate's evidence (format 15).
        archived: Set once `checks`, `evidence`, `votes` and `endorsement` have moved to an evidence
            file, which leaves them empty (format 15).
    """

    decision: Decision
    against: Sha256 | None
    checks: Annotated[tuple[Check, ...], msgspec.Meta(max_length=32)]
    reason: Annotated[str, msgspec.Meta(max_length=500)] | Message
    rolled_back: bool | UnsetType = UNSET
    nodes: Count | UnsetType = UNSET
    evidence: Evidence | UnsetType | None = UNSET
    votes: Votes | UnsetType = UNSET
    endorsement: Endorsement | UnsetType | None = UNSET
    archived: ArchivedDetails | UnsetType = UNSET

    def with_evidence(self, evidence: Evidence, votes: Votes = ()) -> Verdict:
        """Return a copy that rests on a panel's results."""
        nodes = {totals.member for totals in evidence.matches} - {*evidence.excluded}
        return replace(self, rolled_back=False, nodes=len(nodes), evidence=evidence, votes=votes)

    def without_details(self, file: str) -> Verdict:
        """Return a copy that refers to an evidence file for its checks and evidence."""
        terms = self.evidence.terms if self.evidence else None
        votes = () if self.certificate is None else self.certificate.votes
        archived = ArchivedDetails(
            file,
            attempt=0 if terms is None else terms.attempt,
            members=0 if terms is None else len(terms.members),
            approvals=len({vote.member for vote in votes if vote.approve}),
        )
        return replace(
            self,
            checks=(),
            rolled_back=self.rolled_back is True,
            nodes=self.nodes or 0,
            evidence=None,
            votes=(),
            endorsement=None,
            archived=archived,
        )

    @property
    def has_details(self) -> bool:
        """Whether it holds checks or evidence."""
        return bool(self.checks or self.evidence)

    @property
    def certificate(self) -> Certificate | None:
        """The certificate of a promotion that a panel approved, unless it has been archived."""
        if self.decision != "promoted" or not self.evidence or not self.votes:
            return None
        return Certificate(evidence=self.evidence, votes=self.votes)


class Imported(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """The origin of a model that was imported, or transferred from another configuration.

    Attributes:
        source: A description supplied by the importing operator, `by`. For a transfer, the name of
            the source configuration.
        bytes: Size of the weights file.
        state: Hash of the optimizer state.
        architecture: The architecture of a transferred (format 12) or imported (format 15) model.
        earlier_games: The games behind a model whose training continues here as it would in its own
            cluster (format 19). Other imports are fine-tuned first.
    """

    source: Line
    by: str
    bytes: Count
    state: Sha256 | None
    architecture: str | UnsetType | None = UNSET
    earlier_games: Count | UnsetType = UNSET


class Model(msgspec.Struct, frozen=True, kw_only=True, gc=False, array_like=True):
    """A registered model.

    Attributes:
        index: Log index at which it was published.
        item: ID of the training or transfer item, or 0 for an import.
        maker: The node that trained or imported it.
        games_seen, rows_seen: The configuration's game and sample totals when the item was queued,
            or 0 for an import.
        training: Training metrics, or None for an import.
        matches: Results by opponent, which is a baseline name or a model hash. The key of a rating
            match starts with `RATING_PREFIX` (format 12).
        copies, state_copies: Nodes that hold the weights and the optimizer state. Unset until the
            first report (format 3).
        imported: The origin of an import (format 4) or a transfer (format 12).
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
    matches: dict[str, EvaluationOutcome | EqualTimeOutcome | ServedOutcome] = {}
    verdict: Verdict | None = None
    copies: tuple[str, ...] | UnsetType = UNSET
    state_copies: tuple[str, ...] | UnsetType = UNSET
    imported: Imported | UnsetType = UNSET

    @property
    def provenance(self) -> TrainingOutcome | Imported:
        """The training or import record, with the file size and optimizer state hash."""
        if self.imported is not UNSET:
            return self.imported
        assert self.training is not None, self
        return self.training

    @property
    def is_seed(self) -> bool:
        """Whether it was imported or transferred, other than to continue its own training."""
        return self.imported is not UNSET and self.imported.earlier_games is UNSET

    @property
    def has_rated_match(self) -> bool:
        """Whether the model has played a match at equal simulations."""
        return any(not isinstance(it, EqualTimeOutcome) for it in self.matches.values())

    @property
    def track(self) -> str:
        """The track of the job that trained this model."""
        return MAIN_TRACK if self.training is None else self.training.track or MAIN_TRACK

    @property
    def transferred_from(self) -> str | None:
        """The configuration that `parent` belongs to, if this model was transferred."""
        return self.imported.source if self.imported is not UNSET and self.item else None

    @property
    def promoted(self) -> bool:
        """Whether this model is a current or former champion."""
        return self.verdict is not None and self.verdict.decision == "promoted"

    @property
    def rolled_back(self) -> bool:
        """Whether a rollback rejected this model. Only manual promotion makes it usable again."""
        return self.verdict is not None and self.verdict.rolled_back is True

    @property
    def holders(self) -> tuple[str, ...]:
        """The nodes that have reported holding the weights."""
        return (self.maker,) if self.copies is UNSET else self.copies

    @property
    def state_holders(self) -> tuple[str, ...]:
        """The nodes that have reported holding the optimizer state."""
        return (self.maker,) if self.state_copies is UNSET else self.state_copies


class EvidenceFile(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """A replicated file that holds the complete verdicts of old models (format 15).

    Attributes:
        copies: The nodes that have reported holding it.
        pending: Its models, until their rows have been compacted.
    """

    sha256: Sha256
    bytes: Count
    copies: tuple[str, ...]
    pending: tuple[Sha256, ...]


def list_eligible_models(models: list[Model], row: ConfigRow) -> list[Model]:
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
    """The model registry, keyed by the SHA-256 of each model's weights file."""

    def __init__(self) -> None:
        self.rows: Table[str, Model] = Table("models")
        self.evidence_files: Table[str, EvidenceFile] = Table("evidence_files")
        self.title_tests: Table[str, TitleTests] = Table("title_tests")
        self._by_config: dict[str, list[tuple[int, str]]] = {}
        self._by_verdict: dict[tuple[str, Decision | None], list[tuple[int, str]]] = {}
        self._imported: dict[str, list[tuple[int, str]]] = {}
        self._by_optimizer_state: dict[str, str] = {}
        self._by_track: dict[str, dict[str, list[tuple[int, str]]]] = {}
        self._examples: dict[str, dict[tuple[str, str | None, int], Model]] = {}

    def list_tracks(self, config: str) -> AbstractSet[str]:
        """Return the tracks of a configuration's models, and possibly of removed models."""
        return self._by_track.get(config, {}).keys()

    def list_examples(self, config: str) -> list[Model]:
        """Return one model, possibly removed, of each track, architecture and file size."""
        return list(self._examples.get(config, {}).values())

    def for_config(self, config: str) -> list[Model]:
        """Return a configuration's models, oldest first."""
        return [self.rows[sha256] for _, sha256 in self._by_config.get(config, ())]

    def newest_first(self, config: str) -> Iterator[Model]:
        """Iterate lazily over a configuration's models, newest first."""
        return (self.rows[sha256] for _, sha256 in reversed(self._by_config.get(config, [])))

    def newest_of_track(self, config: str, track: str) -> Iterator[Model]:
        """Iterate lazily over the models that a track has recorded as its own, newest first."""
        order = self._by_track.get(config, {}).get(track, [])
        return (self.rows[sha256] for _, sha256 in reversed(order))

    def newest_with_verdict(self, config: str, decision: Decision) -> Iterator[Model]:
        """Iterate lazily over the models with the given verdict, newest first."""
        order = self._by_verdict.get((config, decision), [])
        return (self.rows[sha256] for _, sha256 in reversed(order))

    def with_verdict(self, config: str, decision: Decision | None) -> list[Model]:
        """Return the models with the given verdict (None for no verdict yet), oldest first."""
        return [self.rows[sha256] for _, sha256 in self._by_verdict.get((config, decision), ())]

    def list_imported(self, config: str) -> list[Model]:
        """Return a configuration's imported and transferred models, oldest first."""
        return [self.rows[sha256] for _, sha256 in self._imported.get(config, ())]

    def iter_lineage(self, model: Model) -> Iterator[Model]:
        """Iterate over a model and its ancestors, up to an import, a transfer or a retired one."""
        yield model
        while model.imported is UNSET:
            parent = self.rows.get(model.parent or "")
            # A retired parent's hash can be published again, which could close a cycle.
            if parent is None or parent.generation >= model.generation:
                return
            model = parent
            yield model

    def champion_before(self, row: ConfigRow) -> Model | None:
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
        """Return the model whose optimizer state has this hash."""
        return self.rows.get(self._by_optimizer_state.get(sha256, ""))

    def find_pending_evidence_file(self) -> EvidenceFile | None:
        """Return the evidence file whose models have yet to be compacted. There is at most one."""
        return next((file for file in self.evidence_files.values() if file.pending), None)

    def remove_unused_evidence_files(self) -> None:
        """Forget the evidence files to which no verdict refers."""
        verdicts = (model.verdict for model in self.rows.values())
        used = {verdict.archived.file for verdict in verdicts if verdict and verdict.archived}
        for file in list(self.evidence_files.values()):
            if not file.pending and file.sha256 not in used:
                del self.evidence_files[file.sha256]

    def index_row(self, model: Model) -> None:
        """Add a newly inserted row to the secondary indexes."""
        for order in self._indexes_for(model):
            insort(order, (model.generation, model.sha256))
        if model.imported is not UNSET:
            insort(self._imported.setdefault(model.config, []), (model.generation, model.sha256))
        shape = model.track, model.provenance.architecture or None, model.provenance.bytes
        self._examples.setdefault(model.config, {})[shape] = model
        if model.provenance.state is not None:
            self._by_optimizer_state[model.provenance.state] = model.sha256

    def publish(self, model: Model) -> tuple[AnyEvent, ...]:
        """Register a model. The caller has checked for duplicates and capacity."""
        assert model.sha256 not in self.rows and len(self.rows) < MAX_MODELS
        self.rows[model.sha256] = model
        self.index_row(model)
        config, sha256, generation = model.config, model.sha256, model.generation
        match model.provenance:
            case TrainingOutcome(rows=rows):
                event = ModelPublished(
                    config=config, model=sha256, generation=generation, rows=rows
                )
            case Imported(source=source) if model.transferred_from:
                event = ModelTransferred(
                    config=config, model=sha256, generation=generation, source=source
                )
            case Imported(source=source):
                event = ModelImported(
                    config=config, model=sha256, generation=generation, source=source
                )
        return (event,)

    def remove(self, sha256: str) -> bool:
        """Remove a model that has a verdict, and return whether it was removed."""
        model = self.rows.get(sha256)
        if model is None or model.verdict is None:
            return False
        for order in self._indexes_for(model):
            order.remove((model.generation, sha256))
        if model.imported is not UNSET:
            self._imported[model.config].remove((model.generation, sha256))
        if model.provenance.state is not None:
            self._by_optimizer_state.pop(model.provenance.state, None)
        if sha256 in self.title_tests:
            del self.title_tests[sha256]
        del self.rows[sha256]
        return True

    def record_match(
        self, sha256: str, key: str, outcome: EvaluationOutcome, *, partial: bool = False
    ) -> tuple[AnyEvent, ...]:
        """Record a match. Partial results accumulate; a repeated full match is ignored."""
        model, opponent = self.rows[sha256], key.removeprefix(RATING_PREFIX)
        before = model.matches.get(key)
        if before is None:
            if len(model.matches) >= MAX_MATCHES:
                return ()
        elif partial:
            outcome = before.plus(outcome)
            counts = (*outcome.histogram, outcome.distinct_openings, outcome.distinct_games)
            if max(counts) > MAX_STORED_INT:
                return ()
        else:
            return ()
        self.rows[sha256] = replace(model, matches=model.matches | {key: outcome})
        wins = sum(won * openings for won, openings in enumerate(outcome.histogram))
        games = (len(outcome.histogram) - 1) * sum(outcome.histogram)
        return (
            EvaluationCompleted(
                config=model.config, model=sha256, opponent=opponent, wins=wins, games=games
            ),
        )

    def reopen(self, sha256: str) -> None:
        """Make a model a candidate again, without its verdict and its promotion matches."""
        model = self.set_verdict(sha256, None)
        ratings = {key: it for key, it in model.matches.items() if key.startswith(RATING_PREFIX)}
        self.rows[sha256] = replace(model, matches=ratings)

    def set_verdict(self, sha256: str, verdict: Verdict | None) -> Model:
        """Record a model's verdict, replacing any earlier verdict."""
        model = self.rows[sha256]
        self._indexes_for(model)[1].remove((model.generation, sha256))
        self.rows[sha256] = decided = replace(model, verdict=verdict)
        insort(self._indexes_for(decided)[1], (model.generation, sha256))
        return decided

    def _indexes_for(self, model: Model) -> tuple[list[tuple[int, str]], ...]:
        """Return the model's indexes: by configuration, by verdict and by track."""
        decision = None if model.verdict is None else model.verdict.decision
        return (
            self._by_config.setdefault(model.config, []),
            self._by_verdict.setdefault((model.config, decision), []),
            self._by_track.setdefault(model.config, {}).setdefault(model.track, []),
        )


Mode = Literal["active", "paused"]


class Retirement(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """Shards up to log index `through` have been outside the training window since `since_ms`."""

    through: int
    since_ms: int


class ConfigRow(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """The state of one game configuration.

    Attributes:
        generation: Number of models published.
        generator: The self-play model, or None for an untrained network.
        champion: The model that was promoted last.
        games_fitted, rows_fitted: Game and sample totals covered by the main track's latest job.
        teacher: The baseline that played the warm-start games.

    Added in format 10:
        former_champions: Replaced champions that a rollback can restore, most recent last.
        rolled_back: The most recently rolled-back champions, whose files are kept.
        superseded_through: The newest generation when the lineage last restarted at a champion.
        training_reset: Log index at which the training parent or data was last changed manually.
        retirement: The shards that are waiting for their grace period to end.

    Added in format 13:
        cpu_generator: The self-play model of nodes without a GPU, if `generator` needs a GPU.

    Added in format 16:
        cpu_champion: The best model that runs on a CPU. Before format 18, it is set only while
            `champion` needs a GPU. Read it through `titles.py`.

    Do not add a field. With 16 fields, msgspec encodes every row with a longer header, which
    changes the digest of released formats.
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
    cpu_generator: Sha256 | UnsetType = UNSET
    cpu_champion: Sha256 | UnsetType = UNSET

    def get_selfplay_model(self, *, has_gpu: bool) -> str | None:
        """Return the model that a node plays, or None for an untrained network."""
        return self.generator if has_gpu else self.cpu_generator or self.generator

    def supersedes(self, model: Model) -> bool:
        """Whether the lineage restarted at another model after this model was published."""
        return model.generation <= (self.superseded_through or 0) and model.sha256 != self.champion


class TitleHistory(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """The CPU title's counterpart of `former_champions` and `rolled_back` (format 17).

    Attributes:
        untested: The holders that were appointed to replace a lost one (format 18).
    """

    former: tuple[Sha256, ...] = ()
    rolled_back: tuple[Sha256, ...] = ()
    untested: tuple[Sha256, ...] | UnsetType = UNSET


class Configs:
    """The table of game configurations, keyed by name."""

    def __init__(self) -> None:
        self.rows: Table[str, ConfigRow] = Table("configs")
        self.cpu_histories: Table[str, TitleHistory] = Table("cpu_histories")

    def is_active(self, config: str) -> bool:
        """Whether new work for this configuration may be started."""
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
