"""The dashboard says what limits a fleet of 22 nodes and twelve configurations."""

import pytest
from msgspec.structs import replace

from ringrift.cli.health import format_health_score
from ringrift.node.health.codes import fetch_circuit_name, link_circuit_name
from ringrift.present.status_report import format_screen
from ringrift.wire.views import CircuitView, NextStepView, PromotionTestView
from tests.support.tui.dashboard import PureDashboard
from tests.support.tui.synthetic_cluster import SyntheticCluster

SIZES = [(80, 24), (120, 40), (200, 50)]


class LimitedFleet(SyntheticCluster):
    """The last node is lost. Training limits the second configuration, and evaluation the third."""

    def __init__(self):
        super().__init__(nodes=22, items=40, configs=12, generations=3, troubled=True)

    def status(self, **options):
        status = super().status(**options)
        *alive, lost = status.nodes
        circuits = tuple(
            CircuitView(name(lost.id), "open", 3, 60.0, 5.0, "timed out")
            for name in (link_circuit_name, fetch_circuit_name)
        )
        first, second, third, *others = status.configs
        waiting = PromotionTestView("0" * 64, 4, "behind", "waits")
        return replace(
            status,
            nodes=(*(replace(node, circuits=(*node.circuits, *circuits)) for node in alive), lost),
            circuits=circuits,
            configs=(
                replace(first, mode="paused"),
                replace(second, new_rows=2 * second.rows_due),
                replace(third, candidates=(waiting,)),
                *others,
            ),
            health=replace(status.health, score=0.84),
        )


@pytest.fixture(scope="module")
def fleet():
    return LimitedFleet()


def test_bottleneck_is_the_stage_whose_input_accumulates(fleet):
    configs = fleet.status().configs
    assert [each.bottleneck for each in configs[:4]] == [
        None,
        "training",
        "evaluation",
        "self-play",
    ]
    assert replace(configs[3], new_rows=configs[3].rows_due + 1).bottleneck == "self-play"
    assert replace(configs[3], rows_due=None).bottleneck is None
    assert replace(configs[3], next_step=NextStepView("queued")).bottleneck == "training"


@pytest.mark.extended
@pytest.mark.parametrize("size", SIZES)
def test_learning_screen_names_each_bottleneck(fleet, size):
    dashboard = PureDashboard(fleet, "learning", size)
    for config in fleet.status().configs[1:3]:
        rows = [line for line in dashboard.text.splitlines() if config.name in line]
        assert any(config.bottleneck in line for line in rows)


@pytest.mark.parametrize("size", SIZES)
def test_lost_node_is_one_row_of_breakers(fleet, size):
    text = PureDashboard(fleet, "health", size).text
    assert text.count("42 open on 21 nodes") == 1
    assert "link to" not in text and "CUDA out of memory" in text


def test_breaker_for_a_lost_node_does_not_make_its_peers_unhealthy(fleet):
    report = "\n".join(format_screen(fleet.status(), 200, 40))
    assert "21/22 up" in report and "unhealthy" not in report


def test_capped_score_says_so(fleet):
    assert "84 of 100, capped" in PureDashboard(fleet, "health").text
    assert "capped" in format_health_score(fleet.status().health)
    assert "capped" not in PureDashboard(SyntheticCluster(4, 4, 1, 1), "health").text
