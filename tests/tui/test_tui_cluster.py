"""Cluster summary, member list and node list."""

import dashboard
import msgspec
import pytest

from ringrift.tui import cluster
from ringrift.tui.columns import Listing
from ringrift.wire.views import GpuView

change = msgspec.structs.replace


def cells(listing: Listing, key: str) -> list[str]:
    (row,) = [row for row in listing.rows if row.key == key]
    return [cell.text for cell in row.cells]


def test_duplicate_names_are_disambiguated_by_id() -> None:
    called = cluster.names(dashboard.CLUSTER)
    assert called["n-6f3a"] == "anvil-6f3a"
    assert called["n-b7d2"] == "anvil-b7d2"
    assert called["n-22c4"] == "bellows"


def test_member_display_names_are_unique() -> None:
    given = (("a-1", "x"), ("b-1", "x"), ("c", "x-1"), ("d", "y"))
    members = tuple(change(dashboard.MEMBER, id=id_, name=name) for id_, name in given)
    called = cluster.names(change(dashboard.STATUS, nodes=(), members=members))
    assert called == {"a-1": "a-1", "b-1": "b-1", "c": "c", "d": "y"}


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({}, ["★ leader, term 3", "2/3 voters, tolerates no failure"]),
        ({"leader_id": "n-22c4"}, ["follows bellows, term 3", "2/3 voters, tolerates no failure"]),
        ({"leader_id": "n-gone"}, ["follows n-gone, term 3", "2/3 voters, tolerates no failure"]),
        ({"leader_id": None}, ["▲ no leader, term 3", "2/3 voters, tolerates no failure"]),
    ],
)
def test_node_shows_its_leader(changes: dict[str, object], words: list[str]) -> None:
    assert [c.text for c in cluster.leadership(change(dashboard.CLUSTER, **changes))] == words


def test_cluster_summary_shows_leader_members_and_replica_status() -> None:
    shown = cluster.summary(dashboard.CLUSTER)
    assert cells(shown, "leader") == ["leader", "★ anvil-6f3a", "term 3, this node"]
    assert cells(shown, "members")[1:] == [
        "4 nodes",
        "this node, 1 alive, 1 away, 1 unknown, and 1 person",
    ]
    assert cells(shown, "this copy")[1:] == [
        "● current",
        "applied up to #1873 of #1873, the last 0 s ago",
    ]
    assert "" not in [row.key for row in shown.rows]


def test_an_even_number_of_voters_gets_a_hint() -> None:
    shown = cluster.summary(change(dashboard.CLUSTER, voters=("n-6f3a", "n-22c4")))
    assert cells(shown, "")[1:] == ["△ even", "2 voters tolerate no more failures than 1"]


def test_replica_lag_is_shown_or_marked_unknown() -> None:
    behind = cluster.summary(change(dashboard.CLUSTER, commit_index=1900))
    assert cells(behind, "this copy")[1] == "◌ 27 behind"
    alone = cluster.summary(change(dashboard.CLUSTER, leader_id=None, applied_age_s=95.0))
    assert cells(alone, "this copy")[1:] == [
        "? may be old",
        "applied up to #1873 of #1873, the last 1 min ago; newer is not heard of without a leader",
    ]
    assert cells(alone, "leader")[1] == "▲ none"


def test_members_are_ordered_nodes_then_users_then_revoked() -> None:
    shown = cluster.members(dashboard.CLUSTER)
    assert [cells(shown, row.key)[:6] for row in shown.rows] == [
        ["anvil-6f3a", "voter", "★ leads", "● here", "▶ active", "2"],
        ["anvil-b7d2", "node", "–", "? unknown", "active", "1"],
        ["bellows", "voter", "● votes", "● alive", "▶ active", "3"],
        ["forge", "voter", "● votes", "✗ away", "draining", "0"],
        ["dana", "operator", "–", "–", "–", "–"],
        ["old", "node", "–", "–", "✗ revoked", "–"],
    ]


def test_pending_voter_is_marked() -> None:
    status = change(dashboard.CLUSTER, voters=("n-6f3a",))
    assert cluster.vote("n-22c4", status).text == "◌ may vote"
    assert cluster.vote("n-b7d2", status).text == "–"


def test_node_list_marks_connected_node_and_unknown_values() -> None:
    shown = cluster.nodes(dashboard.CLUSTER)
    assert cells(shown, "n-6f3a")[:5] == [
        "anvil-6f3a (here)",
        "★ leads",
        "▶ active",
        "2",
        "2/2",
    ]
    assert cells(shown, "n-22c4")[3:] == ["3", *"–––––", "0", "24 min"]
    assert cells(shown, "n-91c0")[-1] == "–"


def test_gpu_column_appears_only_with_gpus() -> None:
    assert "GPU" not in [column.title for column in cluster.nodes(dashboard.CLUSTER).columns]
    first, *others = dashboard.CLUSTER.nodes
    rented = change(first, gpus_busy_percent=(90.0, 100.0))
    shown = cluster.nodes(change(dashboard.CLUSTER, nodes=(rented, *others)))
    place = [column.title for column in shown.columns].index("GPU")
    assert [row.cells[place].text for row in shown.rows] == ["2 × 95 %", "–", "–", "–"]
    parts = change(first, cards=(GpuView("H100 MIG 1g", None, None, None),) * 7)
    shown = cluster.nodes(change(dashboard.CLUSTER, nodes=(parts, *others)))
    assert shown.rows[0].cells[place].text == "7 × –"


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({}, "▶ active"),
        ({"mode": "draining", "slots_busy": 1}, "▽ draining, 1 left"),
        ({"mode": "draining", "slots_busy": None, "items": 3}, "▽ draining, 3 left"),
        ({"mode": "drained"}, "▼ drained"),
        ({"alive": False}, "✗ away, active"),
        ({"alive": None, "mode": "draining"}, "? draining"),
    ],
)
def test_node_mode_shows_requested_state_and_progress(
    changes: dict[str, object], words: str
) -> None:
    assert cluster.node_mode(change(dashboard.NODE, **changes)).text == words


def test_change_list_shows_cluster_events_or_an_empty_message() -> None:
    assert [row.key for row in cluster.changes(dashboard.EVENTS, faults_only=False).rows] == ["294"]
    none = cluster.changes(dashboard.EVENTS[1:], faults_only=False)
    assert none.empty == f"none among the {len(dashboard.EVENTS) - 1} newest events"
