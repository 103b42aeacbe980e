"""Descriptions of quorum status and failure tolerance."""

import dashboard
import msgspec
import pytest

from ringrift.tui.cluster import Quorum, quorum_of

change = msgspec.structs.replace


@pytest.mark.parametrize(
    ("quorum", "tolerance", "words", "tone"),
    [
        (Quorum(5, 5), 2, "● healthy", "good"),
        (Quorum(7, 6), 2, "△ degraded", "warn"),
        (Quorum(3, 3), 1, "● healthy", "good"),
        (Quorum(5, 4), 1, "△ degraded", "warn"),
        (Quorum(1, 1), 0, "● healthy", "good"),
        (Quorum(3, 2), 0, "△ degraded", "warn"),
        (Quorum(3, 1), -1, "▲ no quorum", "bad"),
        (Quorum(5, 3, unknown=1), 0, "△ degraded or better", "warn"),
        (Quorum(5, 2, unknown=1), -1, "? unknown", "warn"),
        (Quorum(0, 0), -1, "? unknown", "warn"),
    ],
)
def test_quorum_label_reflects_failure_tolerance(
    quorum: Quorum, tolerance: int, words: str, tone: str
) -> None:
    assert quorum.tolerance == tolerance
    assert (quorum.cell.text, quorum.cell.tone) == (words, tone)


@pytest.mark.parametrize(
    ("quorum", "count", "meaning"),
    [
        (Quorum(3, 3), "3/3 voters", "3 of 3 alive, 2 decide; tolerates 1 failure"),
        (Quorum(1, 1), "1/1 voter", "1 of 1 alive, 1 decide; tolerates no failure"),
        (
            Quorum(5, 2),
            "2/5 voters, no quorum",
            "2 of 5 alive, 3 decide; nothing is decided until 1 more live",
        ),
        (
            Quorum(5, 4),
            "4/5 voters, tolerates 1 failure",
            "4 of 5 alive, 3 decide; tolerates 1 failure",
        ),
        (Quorum(5, 2, 1), "2/5 voters, unknown", "2 of 5 alive (1 unknown), 3 decide"),
        (Quorum(0, 0), "0/0 voters, unknown", "no voter is known here yet"),
    ],
)
def test_summary_shows_voter_count_and_failure_tolerance(
    quorum: Quorum, count: str, meaning: str
) -> None:
    assert quorum.count.text == count
    assert quorum.meaning == meaning


def test_even_voter_count_adds_no_failure_tolerance() -> None:
    for even in (2, 4, 6):
        assert Quorum(even, even).is_even
        assert Quorum(even, even).tolerance == Quorum(even - 1, even - 1).tolerance
    assert not Quorum(3, 3).is_even
    assert not Quorum(0, 0).is_even


def test_voter_count_uses_local_view_of_liveness() -> None:
    assert quorum_of(dashboard.STATUS) == Quorum(1, 1)
    assert quorum_of(dashboard.CLUSTER) == Quorum(3, 2)
    hidden = tuple(change(m, alive=m.alive or None) for m in dashboard.CLUSTER.members)
    assert quorum_of(change(dashboard.CLUSTER, members=hidden)) == Quorum(3, 2, unknown=1)
    assert quorum_of(change(dashboard.CLUSTER, members=())) == Quorum(3, 0, unknown=3)
