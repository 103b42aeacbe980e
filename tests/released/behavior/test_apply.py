"""Match results in older state formats."""

from msgspec.structs import replace

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import PANELS
from ringrift.cluster.state.results import (
    Refused,
)
from ringrift.cluster.state.snapshot import Loader
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import EvaluationWork
from tests.cluster.state.test_apply import refusal
from tests.support.cluster.state.cluster import (
    CLUSTER_ID,
    SELFPLAY_DONE,
    Ledger,
    join_command,
    make_boot,
    match,
    sha,
    training_outcome,
)


def test_only_valid_match_results_are_recorded() -> None:
    ledger = Ledger.bootstrap(PANELS)
    model = ledger.publish(5)
    item = ledger.add(EvaluationWork(model, "random-1", 20, 32))
    claim = ledger.claim().claim
    for outcome in (SELFPLAY_DONE, training_outcome(sha(8)), match(1, 2, 3, 4), match(0, 0, 0)):
        command = c.CompleteWork(item=item, claim=claim, outcome=outcome)
        assert isinstance(ledger.do(command), Refused), outcome
    ledger.do(c.CompleteWork(item=item, claim=claim, outcome=match(1, 4, 15)))
    assert ledger.state.models.rows[model].matches == {"random-1": match(1, 4, 15)}


def test_match_chunks_accumulate_without_repeating_openings() -> None:
    ledger = Ledger.bootstrap(2)
    work = EvaluationWork(ledger.publish(5), "random-1", 20, 32)
    for node in ("m", "o"):
        ledger.do(replace(join_command(node), boot_record=make_boot(supports=2)))
    items = [ledger.add(replace(work, first_opening=first), attempts=1) for first in (0, 20, 40)]
    claims = [ledger.claim(node=node).claim for node in ("n", "m", "o")]
    for first in (0, 40, 61):
        assert "begins at opening 60" in refusal(ledger, replace(work, first_opening=first))
    assert "is open already" in refusal(ledger, work)
    for chunk_index, outcome in ((2, match(1, 4, 15)), (0, match(2, 8, 10))):
        ledger.do(
            c.CompleteWork(item=items[chunk_index], claim=claims[chunk_index], outcome=outcome)
        )
        ledger.do(
            c.CompleteWork(item=items[chunk_index], claim=claims[chunk_index], outcome=outcome)
        )
    (recorded,) = ledger.state.models.rows[work.candidate].matches.values()
    assert (recorded.histogram, recorded.distinct_openings, recorded.distinct_games) == (
        (3, 12, 25),
        40,
        80,
    )
    assert recorded.early and recorded.seconds == 18.0
    ledger.do(c.FailWork(item=items[1], claim=claims[1], reason="no memory"))
    again = ledger.do(c.RetryWork(item=items[1], by="n"))
    assert again == Refused("The next piece of that match begins at opening 40.")
    assert "has met random-1 already" in refusal(ledger, work)
    # Released formats must keep their digests.
    digest = ledger.state.digest()
    loader = Loader(CLUSTER_ID)
    for chunk in ledger.state.snapshot(CLUSTER_ID):
        loader.feed(chunk)
    assert ClusterState.from_snapshot(loader).digest() == digest
    assert digest.startswith("0307346070f0")
