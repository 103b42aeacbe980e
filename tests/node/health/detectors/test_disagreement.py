"""Health names the nodes whose results differ from their peers', and no others."""

import dataclasses
import random

import pytest
from msgspec.structs import replace

from ringrift.cluster.pipeline.models.ratings import build_models_view, snapshot_registry
from ringrift.cluster.pipeline.selfplay.game_stats import GameStatsCache
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.results import ShardKept
from ringrift.node.health.detectors import disagreement, wrong_answers
from ringrift.node.health.scan import Scan
from ringrift.present.model_report import format_model
from ringrift.registry.lineage import build_export_metadata
from ringrift.stats.disagreement import find_dissenters
from ringrift.wire.job import GameStats, ShardQuality
from tests.support.cluster.pipeline.panels import PanelCluster
from tests.support.cluster.state.cluster import sha, shard
from tests.support.node.health.observations import observed


def list_named(cluster: PanelCluster, detect=disagreement.detect) -> list[str]:
    stats = GameStatsCache().summarize(cluster.state)
    scan = Scan(cluster.state, dataclasses.replace(observed(), game_stats=stats))
    return sorted(problem.about for problem in detect(scan))


def play(
    cluster: PanelCluster,
    node: str,
    model: int,
    entropy=0.22,
    moves=60,
    simulations=32,
    first=128,
    games=32,
):
    ledger = cluster.ledger
    session = ledger.submit(0, 0, c.OpenSession(owner=node, boot=1)).session if node != "n" else 1
    facts = replace(
        shard(1000 + ledger.state.index, first=first, games=games),
        source=sha(model),
        decisions=games * moves // 2,
        full_rows=games * (moves // 4),
        steps=32 * 200,
        quality=ShardQuality(simulations, entropy, 0),
        stats=GameStats((2, 2), (games, 0, 0, 0, 0), games * moves),
    )
    assert isinstance(ledger.do(c.RegisterShard(item=0, claim=0, shard=facts), session), ShardKept)


@pytest.mark.parametrize("fault", [{"entropy": 0.11}, {"entropy": 0.9}, {"moves": 120}])
@pytest.mark.parametrize(("size", "named"), [(2, ["n", "n1"]), (3, ["n1"]), (6, ["n1"])])
def test_node_with_different_games_is_named(size: int, named: list[str], fault: dict) -> None:
    cluster = PanelCluster(size)
    for number in range(5):
        assert list_named(cluster) == []
        for node in cluster.keys:
            play(cluster, node, number // 2, **(fault if node == "n1" and number >= 2 else {}))
    assert list_named(cluster) == named
    cluster.do(c.FailCheck(node="n1", boot=1, started_at_index=cluster.state.index, error="noise"))
    assert (list_named(cluster), list_named(cluster, wrong_answers.detect)) == ([], ["n1"])


@pytest.mark.parametrize(
    ("first", "moves", "named"), [(0, 20, []), (0, 60, ["n"]), (128, 40, ["n"])]
)
def test_shortest_games_of_a_new_job_are_not_compared(first: int, moves: int, named: list) -> None:
    cluster = PanelCluster(2)
    for _ in range(3):
        play(cluster, "n", 1)
    play(cluster, "n1", 1, entropy=0.44, moves=moves, first=first)
    assert list_named(cluster) == named


def test_entropy_is_weighted_by_search_count() -> None:
    cluster = PanelCluster(2)
    for moves, entropy in ((4, 0.9), (88, 0.22), (88, 0.22)):
        play(cluster, "n", 1)
        play(cluster, "n1", 1, entropy=entropy, moves=moves)
    assert list_named(cluster) == []


@pytest.mark.parametrize("sample", [{"games": 8}, {"moves": 2}], ids=["few_games", "no_searches"])
def test_insufficient_sample_is_not_compared(sample: dict) -> None:
    cluster = PanelCluster(2)
    for _ in range(3):
        play(cluster, "n", 1, first=0)
    play(cluster, "n1", 1, entropy=0.9, **sample)
    assert list_named(cluster) == []


def test_older_games_do_not_hide_a_new_fault() -> None:
    cluster = PanelCluster(3)
    for number in range(12):
        for node in cluster.keys:
            play(cluster, node, 1, entropy=0.11 if node == "n1" and number >= 9 else 0.22)
    assert list_named(cluster) == ["n1"]


def test_games_of_other_models_or_budgets_are_not_compared() -> None:
    cluster = PanelCluster(3)
    for _ in range(4):
        play(cluster, "n", 1)
        play(cluster, "n1", 2, entropy=0.1)
        play(cluster, "n2", 1, entropy=0.1, simulations=128)
    assert list_named(cluster) == []


@pytest.mark.parametrize(("size", "named"), [(2, ["n", "n1"]), (4, ["n1"])])
def test_evaluator_with_different_scores_is_named(size: int, named: list[str]) -> None:
    cluster = PanelCluster(size)
    cluster.crown()
    model = cluster.publish(0.52)
    cluster.liars.add("n1")
    cluster.lead()
    if size > 2:
        while not list_named(cluster):
            cluster.play_stage(model)
            cluster.lead()
    else:
        cluster.run(model, seconds=50)
    assert list_named(cluster) == named


def test_scores_by_evaluator_are_shown_after_the_verdict() -> None:
    cluster = PanelCluster(2)
    champion = cluster.crown()
    cluster.run(cluster.publish(0.64))
    view = build_models_view(snapshot_registry(cluster.state, {}), 0)
    model = view.models[-1]
    pooled = next(match for match in model.matches if match.opponent == champion)
    assert [each.name for each in model.evaluators] == ["n", "n1"]
    assert sum(each.match.wins for each in model.evaluators) == pooled.wins
    lines = format_model(model, build_export_metadata(model, view), view)
    assert any(line.startswith("n1 ") and "%" in line for line in lines)
    assert list_named(cluster) == []


def test_chance_names_no_evaluator_but_noise_does() -> None:
    rng = random.Random(0)

    def draw(openings: int, score: float) -> tuple[int, ...]:
        wins = [(rng.random() < score) + (rng.random() < score) for _ in range(openings)]
        return tuple(map(wins.count, range(3)))

    assert not any(find_dissenters([draw(40, 0.6) for _ in range(5)]) for _ in range(500))
    assert find_dissenters([draw(500, 0.64), draw(500, 0.5), draw(500, 0.64)]) == [1]
