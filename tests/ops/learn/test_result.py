"""The model that a run names as its best."""

from pathlib import Path

from ringrift.ops.learn.directory import RunDirectory, RunRecord
from ringrift.ops.learn.result import build_result, format_result
from tests.support.cluster.pipeline.seeding import SeedLedger
from tests.support.cluster.state.cluster import CONFIG


def name_best(ledger: SeedLedger) -> str:
    result = build_result(ledger.state, RunDirectory(Path("run")), RunRecord(CONFIG, seed=0))
    lines = format_result(result)
    assert any(line.endswith(result.champion.path) for line in lines)
    assert lines[-1].endswith(result.best.path)
    return result.best.sha256


def test_untested_model_is_best_only_while_tests_promote() -> None:
    ledger = SeedLedger()
    champion = ledger.promote(ledger.publish(101))
    assert name_best(ledger) == champion

    ledger.reject(ledger.publish(102), "undecided")
    untested = ledger.publish(103)
    assert name_best(ledger) == untested

    ledger.reject(untested)
    ledger.publish(104)
    assert name_best(ledger) == champion


def test_starting_model_is_best_until_it_is_beaten() -> None:
    ledger = SeedLedger()
    start = ledger.promote(ledger.import_model())
    ledger.publish(101, parent=start)
    assert name_best(ledger) == start
