"""Games and networks from elsewhere: what counts, who goes on from them, what is refused."""

import pytest
from cluster_support import CLUSTER_ID, CONFIG, Ledger, match, sha, shard, win_promotion
from msgspec.structs import replace

from ringrift.node.pipeline.evaluation import choose_selfplay_models, schedule_evaluations
from ringrift.node.pipeline.training import schedule_training
from ringrift.node.runtime.settings import PipelineSettings
from ringrift.node.state import commands as c
from ringrift.node.state.formats import IMPORTS, require
from ringrift.node.state.models import Imported, Verdict
from ringrift.node.state.results import Done, Refused
from ringrift.node.state.snapshot import Loader
from ringrift.node.state.state import ClusterState
from ringrift.node.state.work import EvaluationWork, TrainingWork

SETTINGS = PipelineSettings(configs=(CONFIG,), fit_first_rows=1)


def cluster() -> Ledger:
    return Ledger.bootstrap(state_format=IMPORTS)


def games(number: int, **more: int) -> c.ImportGames:
    written_ms = more.pop("written_ms", 0)
    facts = shard(number, **more)
    return c.ImportGames(shard=facts, written_ms=written_ms, source="last winter", by="n")


def network(number: int, *, state: str | None = None, parent: str | None = None) -> c.ImportNetwork:
    return c.ImportNetwork(
        config=CONFIG, model=sha(number), bytes=7, parent=parent, state=state, source="gpu-3",
        by="n",
    )  # fmt: skip


def reason(ledger: Ledger, command: c.Command) -> str:
    refused = ledger.do(command)
    assert isinstance(refused, Refused), refused
    return refused.reason


def parent(ledger: Ledger) -> str | None:
    (fit,) = schedule_training(ledger.state, SETTINGS)
    assert isinstance(fit, c.AddWork) and isinstance(fit.payload, TrainingWork)
    return fit.payload.parent


def generators(ledger: Ledger) -> list[str]:
    return [
        it.model for it in choose_selfplay_models(ledger.state) if isinstance(it, c.SetGenerator)
    ]


def test_imported_games_count_once_and_fits_read_them() -> None:
    ledger = cluster()
    ledger.register(1)
    applied = ledger.apply(games(2))
    assert applied.result == Done(f"32 games of {CONFIG} are imported")
    assert [event.summary() for event in applied.events] == [
        f"32 games of {CONFIG} imported from last winter (64 in all)"
    ]
    assert "already" in reason(ledger, games(2))
    assert "already" in reason(ledger, games(1))
    assert "overlap" in reason(ledger, games(9, run=2, first=31))
    assert ledger.state.shards.totals_for(CONFIG).games == 64
    (fit,) = schedule_training(ledger.state, SETTINGS)
    assert isinstance(fit, c.AddWork) and isinstance(fit.payload, TrainingWork)
    assert fit.payload.shards == (sha(1), sha(2))
    line = ledger.state.audit.rows[applied.index]
    assert (line.actor, line.action.split()[:2]) == ("n", ["import_games", "shard=000000000000"])
    ledger.state.check()


def test_games_that_may_have_counted_and_are_forgotten_are_not_taken(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    ledger = cluster()
    monkeypatch.setattr(ledger.state.shards, "remembered_since_ms", lambda config: 500)
    assert "`touch` the file" in reason(ledger, games(2, written_ms=499))
    assert isinstance(ledger.do(games(2, written_ms=500)), Done)


def test_an_imported_network_is_a_candidate_of_which_only_its_origin_is_known() -> None:
    ledger = cluster()
    applied = ledger.apply(network(5, state=sha(105), parent=sha(4)))
    row = ledger.state.models.rows[sha(5)]
    assert row.imported == Imported("gpu-3", "n", 7, sha(105))
    assert (row.training, row.generation, row.parent, row.maker) == (None, 1, sha(4), "n")
    assert ledger.state.model_status(row) == "candidate"
    assert ledger.state.configs.rows[CONFIG].generation == 1
    assert [event.summary() for event in applied.events] == [
        f"{CONFIG} generation 1 imported from gpu-3: 00000000"
    ]
    assert "generation 1" in reason(ledger, network(5))
    held = {file.sha256: file.holders for file in ledger.state.needed_files()}
    assert held == {sha(5): ("n",), sha(105): ("n",)}
    loader = Loader(CLUSTER_ID)
    for chunk in ledger.state.snapshot(CLUSTER_ID):
        loader.feed(chunk)
    assert ClusterState.from_snapshot(loader).digest() == ledger.state.digest()


def test_what_the_cluster_does_not_train_is_refused() -> None:
    ledger, other = cluster(), "hex8_3p"
    assert other in reason(ledger, replace(network(5), config=other))
    assert other in reason(ledger, replace(games(1), shard=replace(shard(1), config=other)))


def test_before_every_node_is_upgraded_nothing_is_imported() -> None:
    for command in (games(1), network(5)):
        with pytest.raises(c.CommandError, match="needs format"):
            require(command, IMPORTS - 1)
        require(command, IMPORTS)


def test_a_new_cluster_goes_on_from_the_newest_imported_network() -> None:
    ledger = cluster()
    ledger.register(1)
    for number in (5, 6):
        ledger.do(network(number, state=sha(100 + number)))
    assert (parent(ledger), generators(ledger)) == (sha(6), [sha(6)])
    (fit,) = schedule_training(ledger.state, SETTINGS)
    assert isinstance(fit, c.AddWork) and isinstance(fit.payload, TrainingWork)
    assert fit.payload.parent_state == sha(106)


def test_a_network_of_unknown_strength_does_not_take_the_place_of_own_ones() -> None:
    ledger = cluster()
    own = ledger.publish(5, state=sha(105))
    for number in (6, 7, 8):
        ledger.do(network(number))
        verdict = Verdict("rejected", None, (), "weak")
        ledger.do(c.Reject(config=CONFIG, model=sha(number), verdict=verdict))
    ledger.register(2)
    assert (parent(ledger), generators(ledger)) == (own, [own])
    assert {own, sha(105)} <= {file.sha256 for file in ledger.state.needed_files()}
    ledger.do(c.SetChampion(config=CONFIG, model=sha(8), reason="it is strong", by="n"))
    assert (parent(ledger), generators(ledger)) == (sha(8), [sha(8)])


def test_an_imported_network_is_promoted_by_the_same_matches() -> None:
    ledger = cluster()
    ledger.do(network(5))
    win_promotion(ledger, sha(5))
    assert ledger.state.configs.rows[CONFIG].champion == sha(5)


def test_each_imported_network_is_measured_whatever_comes_after_it() -> None:
    ledger = cluster()
    for number in (5, 6):
        ledger.do(network(number))
    ledger.publish(7)
    commands = schedule_evaluations(ledger.state, SETTINGS)
    queued = [it.payload for it in commands if isinstance(it, c.AddWork)]
    assert {it.candidate for it in queued if isinstance(it, EvaluationWork)} == {sha(5)}
    assert not any(isinstance(it, c.Reject) for it in commands)


def test_an_import_between_two_fits_is_no_return_to_the_champion() -> None:
    """Three own networks in a row lose to the champion, with an imported one among them."""
    ledger = cluster()
    champion = ledger.publish(5)
    win_promotion(ledger, champion)
    before = champion
    for number in (6, 7, 8):
        ledger.do(network(100 + number))
        before = ledger.publish(number, parent=before)
        ledger.state.models.record_match(before, champion, match(300, 60, 40))
    ledger.register(2)
    (fit,) = schedule_training(ledger.state, SETTINGS)
    assert isinstance(fit, c.AddWork) and isinstance(fit.payload, TrainingWork)
    assert fit.payload.parent == champion and fit.payload.rollback is not None
