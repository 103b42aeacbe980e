"""Builds, providers, costs and upgrade progress in the dashboard and in `ringrift members`."""

from contextlib import nullcontext

import pytest
from msgspec.structs import replace

from ringrift.cli import status as status_commands
from ringrift.present.status_report import format_screen
from ringrift.wire.views import CostView, UpgradeView
from tests.support.tui.dashboard import PureDashboard
from tests.support.tui.synthetic_cluster import SyntheticCluster

OLD, NEW = "0.2.0+7b1b784", "0.3.0+9c41e07"


class UpgradingCluster(SyntheticCluster):
    """Only the first node is upgraded, and only its provider and cost are known."""

    def status(self, **options):
        status = super().status(**options)
        hosted = {"version": NEW, "provider": "[b]vast", "cost_per_hour": 0.062}
        first, *others = status.nodes
        return replace(
            status,
            nodes=(
                replace(first, format_held=True, **hosted),
                *(replace(node, version=OLD) for node in others),
            ),
            members=tuple(replace(m, **hosted) if m.id == first.id else m for m in status.members),
            active_format=9,
            cost=CostView(0.062, known=1, unknown=3),
            upgrade=UpgradeView({OLD: 3, NEW: 1}, 4, NEW, 1, (first.id,), 600.0),
        )


@pytest.fixture(scope="module")
def cluster() -> SyntheticCluster:
    return UpgradingCluster(nodes=4, items=4, configs=1, generations=1)


def assert_shows_totals(text: str) -> None:
    for fact in (f"1 of 4 nodes run {NEW}", "held at 9", "$0.062/h + 3 unknown"):
        assert fact in text
    assert "$0.00" not in text


@pytest.mark.parametrize("size", [(80, 24), (120, 40)])
def test_nodes_screen_and_detail_show_hosting_and_upgrade(cluster, size):
    dashboard = PureDashboard(cluster, "nodes", size)
    assert_shows_totals(dashboard.text)
    assert NEW in dashboard.find_line("▌anvil") and OLD in dashboard.find_line("bellows")
    assert "[b]vast" in dashboard.text
    dashboard.press("enter")
    assert "[b]vast · $0.062/h" in dashboard.find_line("hosting")
    assert NEW in dashboard.find_line("holds the state format")


def test_nodes_screen_omits_costs_and_upgrade_if_there_are_none():
    text = PureDashboard(SyntheticCluster(4, 4, 1, 1), "nodes").text
    assert "COST" not in text and "$" not in text and "UPGRADE" not in text


def test_members_and_status_show_totals(cluster, monkeypatch, capsys):
    monkeypatch.setattr(status_commands, "open_client", lambda _: nullcontext(cluster))
    status_commands.members()
    output = capsys.readouterr().out
    assert_shows_totals(output)
    assert "9/held" in output and "[b]vast" in output
    assert_shows_totals("\n".join(format_screen(cluster.status(), 100, 23)))
