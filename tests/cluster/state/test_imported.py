"""Imported games and models: deduplication, evaluation and use in training."""

import msgspec
import pytest
from msgspec.structs import replace

from ringrift.cluster.pipeline.selfplay.selfplay_models import choose_selfplay_models
from ringrift.cluster.pipeline.training.training_jobs import schedule_training
from ringrift.cluster.state import commands as c
from ringrift.cluster.state import formats
from ringrift.cluster.state.formats import IMPORTS, require
from ringrift.cluster.state.models import Imported, Model, Verdict
from ringrift.cluster.state.results import Done, Refused
from ringrift.cluster.state.snapshot import Loader
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import EvaluationWork, TrainingWork
from ringrift.settings.schema import PipelineSettings
from ringrift.wire.events import GamesImported, ModelImported
from tests.support.cluster.pipeline.evaluation import schedule_evaluations
from tests.support.cluster.state.cluster import (
    CLUSTER_ID,
    CONFIG,
    Ledger,
    match,
    sha,
    shard,
    win_promotion,
)

SETTINGS = PipelineSettings(configs=(CONFIG,), min_new_samples=1)


def make_ledger() -> Ledger:
    return Ledger.bootstrap()


def import_games(number: int, **more: int) -> c.ImportGames:
    written_ms = more.pop("written_ms", 0)
    facts = shard(number, **more)
    return c.ImportGames(shard=facts, written_ms=written_ms, source="last winter", by="n")


def import_model(
    number: int, *, state: str | None = None, parent: str | None = None
) -> c.ImportNetwork:
    return c.ImportNetwork(
        config=CONFIG, model=sha(number), bytes=7, parent=parent, state=state, source="gpu-3",
        by="n",
    )  # fmt: skip


def test_earlier_games_are_stored_and_need_their_format() -> None:
    command = msgspec.structs.replace(import_model(1), earlier_games=5000)
    with pytest.raises(formats.CommandError):
        formats.require(command, formats.CONTINUED_MODELS - 1)
    ledger = Ledger.bootstrap()
    ledger.do(command)
    ledger.do(import_model(2))
    stored = formats.encode(ledger.state.models.rows[sha(1)])
    continued = msgspec.msgpack.decode(stored, type=Model)
    assert (continued.imported.earlier_games, continued.is_seed) == (5000, False)
    assert ledger.state.models.rows[sha(2)].is_seed


def reason(ledger: Ledger, command: c.Command) -> str:
    refused = ledger.do(command)
    assert isinstance(refused, Refused), refused
    return refused.reason


def parent(ledger: Ledger) -> str | None:
    (job,) = schedule_training(ledger.state, SETTINGS)
    assert isinstance(job, c.AddWork) and isinstance(job.payload, TrainingWork)
    return job.payload.parent


def selected_models(ledger: Ledger) -> list[str]:
    return [
        it.model for it in choose_selfplay_models(ledger.state) if isinstance(it, c.SetGenerator)
    ]


def test_imported_games_count_once_and_are_used_for_training() -> None:
    ledger = make_ledger()
    ledger.register(1)
    applied = ledger.apply(import_games(2))
    assert applied.result == Done.of("games_imported", games=32, config=CONFIG)
    assert applied.events == (
        GamesImported(config=CONFIG, shard=sha(2), games=32, total=64, source="last winter"),
    )
    assert "already" in reason(ledger, import_games(2))
    assert "already" in reason(ledger, import_games(1))
    assert "overlap" in reason(ledger, import_games(9, run=2, first=31))
    assert ledger.state.shards.totals_for(CONFIG).games == 64
    (job,) = schedule_training(ledger.state, SETTINGS)
    assert isinstance(job, c.AddWork) and isinstance(job.payload, TrainingWork)
    assert job.payload.shards == (sha(1), sha(2))
    line = ledger.state.audit.rows[applied.index]
    assert (line.actor, line.action.split()[:2]) == ("n", ["import_games", "shard=000000000000"])
    ledger.state.check()


def test_games_too_old_to_deduplicate_are_refused(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    ledger = make_ledger()
    monkeypatch.setattr(ledger.state.shards, "dedup_horizon_ms", lambda config: 500)
    assert "`touch` the file" in reason(ledger, import_games(2, written_ms=499))
    assert isinstance(ledger.do(import_games(2, written_ms=500)), Done)


def test_imported_model_is_a_candidate_with_its_origin_recorded() -> None:
    ledger = make_ledger()
    applied = ledger.apply(import_model(5, state=sha(105), parent=sha(4)))
    row = ledger.state.models.rows[sha(5)]
    assert row.imported == Imported("gpu-3", "n", 7, sha(105))
    assert (row.training, row.generation, row.parent, row.maker) == (None, 1, sha(4), "n")
    assert ledger.state.model_status(row) == "candidate"
    assert ledger.state.configs.rows[CONFIG].generation == 1
    assert applied.events == (
        ModelImported(config=CONFIG, model=sha(5), generation=1, source="gpu-3"),
    )
    assert "generation 1" in reason(ledger, import_model(5))
    held = {file.sha256: file.holders for file in ledger.state.needed_files()}
    assert held == {sha(5): ("n",), sha(105): ("n",)}
    loader = Loader(CLUSTER_ID)
    for chunk in ledger.state.snapshot(CLUSTER_ID):
        loader.feed(chunk)
    assert ClusterState.from_snapshot(loader).digest() == ledger.state.digest()


def test_import_for_an_unknown_configuration_is_refused() -> None:
    ledger, other = make_ledger(), "hex8_3p"
    assert other in reason(ledger, replace(import_model(5), config=other))
    assert other in reason(ledger, replace(import_games(1), shard=replace(shard(1), config=other)))


def test_imports_require_state_format_4() -> None:
    for command in (import_games(1), import_model(5)):
        with pytest.raises(c.CommandError, match="needs format"):
            require(command, IMPORTS - 1)
        require(command, IMPORTS)


def test_new_cluster_continues_from_the_newest_imported_model() -> None:
    ledger = make_ledger()
    for number in (5, 6):
        ledger.do(import_model(number, state=sha(100 + number)))
    ledger.register(1)
    assert (parent(ledger), selected_models(ledger)) == (sha(6), [sha(6)])
    (job,) = schedule_training(ledger.state, SETTINGS)
    assert isinstance(job, c.AddWork) and isinstance(job.payload, TrainingWork)
    assert job.payload.parent_state == sha(106)


def test_imported_model_replaces_trained_models_only_after_promotion() -> None:
    ledger = make_ledger()
    trained = ledger.publish(5, state=sha(105))
    for number in (6, 7, 8):
        ledger.do(import_model(number))
        verdict = Verdict("rejected", None, (), "weak")
        ledger.do(c.Reject(config=CONFIG, model=sha(number), verdict=verdict))
    ledger.register(2)
    assert (parent(ledger), selected_models(ledger)) == (trained, [trained])
    assert {trained, sha(105)} <= {file.sha256 for file in ledger.state.needed_files()}
    ledger.do(c.SetChampion(config=CONFIG, model=sha(8), reason="it is strong", by="n"))
    assert (parent(ledger), selected_models(ledger)) == (sha(8), [sha(8)])


def test_imported_model_can_be_promoted_by_evaluation() -> None:
    ledger = make_ledger()
    ledger.do(import_model(5))
    win_promotion(ledger, sha(5))
    assert ledger.state.configs.rows[CONFIG].champion == sha(5)


def test_imported_model_is_not_superseded_before_evaluation() -> None:
    ledger = make_ledger()
    for number in (5, 6):
        ledger.do(import_model(number))
    ledger.publish(7)
    commands = schedule_evaluations(ledger.state, SETTINGS)
    queued = [it.payload for it in commands if isinstance(it, c.AddWork)]
    assert {it.candidate for it in queued if isinstance(it, EvaluationWork)} == {sha(5)}
    assert not any(isinstance(it, c.Reject) for it in commands)


def test_import_does_not_reset_regression_detection() -> None:
    """Three consecutive trained models lose to the champion, with imports in between."""
    ledger = make_ledger()
    champion = ledger.publish(5)
    win_promotion(ledger, champion)
    before = champion
    for number in (6, 7, 8):
        ledger.do(import_model(100 + number))
        before = ledger.publish(number, parent=before)
        ledger.state.models.record_match(before, champion, match(300, 60, 40))
    ledger.register(2)
    (job,) = schedule_training(ledger.state, SETTINGS)
    assert isinstance(job, c.AddWork) and isinstance(job.payload, TrainingWork)
    assert job.payload.parent == champion and job.payload.rollback is not None
