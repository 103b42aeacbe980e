"""Test the age, deadline and busy flag of each pipeline stage."""

import dataclasses

from ringrift.cluster.state import commands as c
from ringrift.node.health.stages import EXPORT_UNIT, FETCH_UNIT, compute_stage_ages
from ringrift.wire.views import ProgressView, StageAgeView
from tests.support.cluster.state.cluster import CONFIG, Ledger, sha, training
from tests.support.node.health.observations import observed

ENDED = {"NEW_GAMES_AVAILABLE": 9_000, "TRAINING_COMPLETED": 4_000, "PROMOTION_REJECTED": 7_000}


class FakeHistory:
    def last_at_ms(self, event: str, config: str | None = None) -> int | None:
        return ENDED.get(event) if config == CONFIG else None


def get_stages(
    ledger: Ledger, units: dict[tuple[int, int], str]
) -> dict[str, dict[str, StageAgeView]]:
    progress = {
        key: ProgressView(done=1, total=2, unit=unit, rate=None, age_s=0.0)
        for key, unit in units.items()
    }
    seen = dataclasses.replace(observed(now_ms=10_000), history=FakeHistory(), progress=progress)
    return {
        config: {stage.name: stage for stage in stages}
        for config, stages in compute_stage_ages(ledger.state, seen).items()
    }


def test_ages_are_tracked_per_stage_and_configuration() -> None:
    ledger = Ledger.bootstrap()
    ledger.do(c.SetConfigMode(config="hex8_3p", mode="active", by="n"))
    found = get_stages(ledger, {})
    assert {name: stage.age_s for name, stage in found[CONFIG].items()} == {
        "SELFPLAY": 1.0,
        "SYNC": 6.0,
        "NPZ_EXPORT": 6.0,
        "NPZ_COMBINATION": 6.0,
        "TRAINING": 6.0,
        "EVALUATION": None,
        "PROMOTION": 3.0,
    }
    assert all(stage.age_s is None and not stage.busy for stage in found["hex8_3p"].values())


def test_training_progress_selects_the_busy_stage() -> None:
    ledger = Ledger.bootstrap()
    ledger.register(1)
    item = ledger.add(training((sha(1),)))
    key = item, ledger.claim().claim
    for units, stage in (
        ({key: FETCH_UNIT}, "SYNC"),
        ({key: EXPORT_UNIT}, "NPZ_EXPORT"),
        ({key: "rows"}, "TRAINING"),
        ({}, "TRAINING"),
    ):
        found = get_stages(ledger, units)[CONFIG]
        assert [name for name, each in found.items() if each.busy] == [stage]


def test_starting_selfplay_job_does_not_count_as_training() -> None:
    ledger = Ledger.bootstrap()
    key = ledger.add(), ledger.claim().claim
    found = get_stages(ledger, {key: FETCH_UNIT})[CONFIG]
    assert [name for name, each in found.items() if each.busy] == ["SELFPLAY"]


def test_selfplay_limit_matches_the_stall_deadline() -> None:
    ledger = Ledger.bootstrap()
    assert get_stages(ledger, {})[CONFIG]["SELFPLAY"].limit_s == 7_200
    for number in range(1, 11):
        ledger.clock_offset_ms += 600_000
        ledger.register(number)
    assert 2_399 < get_stages(ledger, {})[CONFIG]["SELFPLAY"].limit_s < 2_401
