"""Resource usage and ratings summarized per architecture."""

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from ringrift.cluster.pipeline.models.architectures import summarize_architectures
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.work import EvaluationWork
from ringrift.wire.views import ArchitectureView, RatingView
from tests.support.cluster.state.cluster import (
    CONFIG,
    Ledger,
    match,
    sha,
    training,
    training_outcome,
)

SMALL, LARGE = "4 × 48", "6 × 96"


def publish(ledger: Ledger, model: int, games: int, name: str | UnsetType) -> None:
    item, claimed = ledger.add(training((sha(1),), games=games), priority=999), ledger.claim()
    outcome = replace(training_outcome(sha(model)), architecture=name)
    ledger.do(c.CompleteWork(item=item, claim=claimed.claim, outcome=outcome))


def test_summary_reports_games_time_and_rating_per_architecture() -> None:
    ledger = Ledger.bootstrap()
    ledger.register(1)
    for model, games, name in ((5, 100, UNSET), (6, 300, SMALL), (7, 700, LARGE), (8, 750, SMALL)):
        publish(ledger, model, games, name)
    item, claimed = ledger.add(EvaluationWork(sha(7), "random-1", 20, 32)), ledger.claim()
    ledger.do(c.CompleteWork(item=item, claim=claimed.claim, outcome=match(0, 0, 20)))
    older, newer = RatingView(1_000.0, 30.0, 40), RatingView(1_100.0, 30.0, 40)
    ratings = {sha(6): newer, sha(8): RatingView(None, None, 0), sha(5): older}
    found = summarize_architectures(ledger.state, [CONFIG], ratings, {CONFIG: 2.0})
    # Training takes 3 s, a match 9 s, and a game 2 s.
    assert found == (
        ArchitectureView(CONFIG, None, 1, 100, 203.0, older),
        ArchitectureView(CONFIG, SMALL, 2, 250, 506.0, newer),
        ArchitectureView(CONFIG, LARGE, 1, 400, 812.0, None),
    )


def test_slot_time_is_unknown_without_a_game_time() -> None:
    ledger = Ledger.bootstrap()
    assert summarize_architectures(ledger.state, [CONFIG], {}, {}) == ()
    ledger.register(1)
    publish(ledger, 5, 100, SMALL)
    (found,) = summarize_architectures(ledger.state, [CONFIG], {}, {})
    assert (found.games, found.slot_s, found.newest_rating) == (100, None, None)
