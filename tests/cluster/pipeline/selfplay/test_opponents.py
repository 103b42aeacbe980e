"""Self-play against a mix of former champions."""

import pytest

from ringrift.cluster.pipeline.selfplay.allocation import ShareAllocator
from ringrift.cluster.pipeline.selfplay.opponents import MAX_OPPONENTS
from ringrift.cluster.pipeline.selfplay.selfplay_jobs import SelfplayScheduler
from ringrift.cluster.state.formats import MODEL_OPPONENTS, NEWEST
from ringrift.cluster.state.results import Refused
from tests.support.cluster.pipeline.tracks import Cluster


def queue_opponents(state_format, promotions):
    """Return the former champions, and the opponents of many queued items."""
    cluster = Cluster(state_format, opponent="champions", opponent_share=0.25)
    former = []
    for _ in range(promotions):
        former.append(cluster.row.champion)
        cluster.promote(cluster.train()[""])
    shares = ShareAllocator().compute(cluster.state, cluster.settings, None, 0)
    commands = SelfplayScheduler().decide(cluster.state, cluster.settings, 100, shares)
    assert not isinstance(cluster.ledger.do(commands[0]), Refused)
    return former, {command.payload.opponent_model for command in commands}


def test_items_draw_from_the_recent_former_champions():
    former, opponents = queue_opponents(NEWEST, MAX_OPPONENTS + 2)
    assert opponents == set(former[-MAX_OPPONENTS:])


def test_games_are_ordinary_without_a_former_champion():
    assert queue_opponents(NEWEST, 0)[1] == {None}


@pytest.mark.compatibility
def test_games_are_ordinary_until_every_worker_accepts_a_model():
    assert queue_opponents(MODEL_OPPONENTS - 1, 2)[1] == {None}
