"""Reports at the edge of the possible are accepted, so that no honest node is blamed."""

import pytest
from msgspec.structs import replace

from ringrift.cluster.state import commands as c
from ringrift.cluster.state import reports
from ringrift.cluster.state.formats import CHECKED_REPORTS
from ringrift.cluster.state.results import Refused
from tests.support.cluster.state.cluster import SELFPLAY, SELFPLAY_DONE, Ledger, match, sha, shard
from tests.support.cluster.state.invalid_reports import (
    MATCH,
    TRAINING,
    adding,
    completing,
    registering,
    trained,
)

EMPTY_TRAINING = dict.fromkeys(
    ("bytes", "rows", "rows_drawn", "steps", "reuse", "policy_loss", "value_loss", "seconds"), 0
)
EDGES = {
    "training without a step": trained(**EMPTY_TRAINING),
    "rounded reuse": trained(reuse=4 + 1e-12),
    "self-play without a game": completing(
        SELFPLAY, SELFPLAY_DONE, games=0, decisions=0, seconds=0
    ),
    "longest match": completing(MATCH, match(0, 0, 20), seconds=reports.MAX_JOB_S),
    "last game number": registering(first_game=reports.MAX_GAME_NUMBER - 32),
    "single game": lambda _: c.RegisterShard(item=0, claim=0, shard=shard(2, games=1)),
    "no new samples": lambda _: adding(TRAINING, new_rows=0, learning_rate=1),
}


@pytest.fixture
def ledger() -> Ledger:
    ledger = Ledger.bootstrap()
    ledger.publish(100)
    return ledger


@pytest.mark.parametrize("build", EDGES.values(), ids=EDGES)
def test_extreme_but_possible_report_is_accepted(ledger, build):
    assert not isinstance(ledger.do(build(ledger)), Refused)
    assert not ledger.state.failures.rows


@pytest.mark.parametrize(
    "command",
    [
        adding(TRAINING, learning_rate=1.1),
        adding(TRAINING, shards=(sha(1) + "\n",)),
        adding(MATCH, opponent="abc"),
        adding(MATCH, opponent="z" * 64),
        c.RegisterShard(item=0, claim=0, shard=shard(2, first=reports.MAX_GAME_NUMBER - 31)),
    ],
)
def test_value_just_outside_its_range_is_refused(ledger, command):
    assert ledger.do(command).code == "value_invalid"


def test_retry_checks_a_payload_that_a_controller_queued(ledger):
    item = ledger.add(replace(TRAINING, learning_rate=2.0))
    ledger.do(c.CancelWork(item=item, by="n"))
    assert ledger.do(c.RetryWork(item=item, by="n")).code == "value_invalid"


@pytest.mark.compatibility
@pytest.mark.parametrize("state_format", [CHECKED_REPORTS - 1, CHECKED_REPORTS])
@pytest.mark.parametrize(
    "build",
    [trained(steps=4_001), registering(games=33), lambda _: adding(TRAINING, learning_rate=2)],
)
def test_checks_begin_exactly_with_their_state_format(state_format, build):
    ledger = Ledger.bootstrap(state_format)
    ledger.publish(100)
    result = ledger.do(build(ledger))
    is_rejected = isinstance(result, Refused) or any(
        it.error for it in ledger.state.work.rows.values()
    )
    assert is_rejected == (state_format == CHECKED_REPORTS)


def test_valid_chunk_cannot_make_its_match_too_long(ledger, bounds):
    ledger.do(completing(MATCH, match(0, 0, 20))(ledger))
    report = completing(replace(MATCH, first_opening=20), match(0, 0, 20))(ledger)
    bounds(reports.__name__, MAX_MATCH_OPENINGS=39)
    ledger.do(report)
    assert ledger.state.work.rows[report.item].error.code == "report_invalid"
