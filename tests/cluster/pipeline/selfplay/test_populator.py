"""The populator queues enough self-play for every slot, shared among configurations."""

from collections import Counter

import msgspec
import pytest

from ringrift.cluster.pipeline.cluster.expiry import compute_work_timeout_s
from ringrift.cluster.pipeline.selfplay import selfplay_jobs
from ringrift.cluster.pipeline.selfplay.allocation import ShareAllocator
from ringrift.cluster.state import commands as c
from ringrift.cluster.state import work
from ringrift.cluster.state.formats import NEWEST
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import MAX_LIVE_ITEMS, SelfplayWork
from ringrift.settings.schema import PipelineSettings
from tests.support.cluster.state.cluster import CONFIG, Ledger, join_command, shard

# With transfers, the other configurations would wait for the first champion.
PIPELINE = PipelineSettings(selfplay_games_per_item=64, transfer=False)


def populate(state: ClusterState, settings: PipelineSettings, slots: int) -> list[c.Command]:
    """Return the commands of a new populator."""
    return run_populator(selfplay_jobs.SelfplayScheduler(), state, settings, slots)


def run_populator(
    populator: selfplay_jobs.SelfplayScheduler,
    state: ClusterState,
    settings: PipelineSettings,
    slots: int,
) -> list[c.Command]:
    return populator.decide(
        state, settings, slots, ShareAllocator().compute(state, settings, None, 5_000)
    )


def test_new_configuration_is_activated_before_work_is_queued() -> None:
    ledger = Ledger()
    ledger.submit(0, 0, c.OpenSession(owner="n", boot=1))
    ledger.do(join_command("n"))
    ledger.do(c.RaiseFormat(format=NEWEST, by="n"))
    activate = c.SetConfigMode(config=CONFIG, mode="active", by="populator")
    assert populate(ledger.state, PIPELINE, 2) == [activate]
    ledger.do(activate)
    planned = populate(ledger.state, PIPELINE, 2)
    assert [type(command) for command in planned] == [c.AddWork, c.AddWork]
    first = planned[0]
    assert isinstance(first, c.AddWork) and isinstance(first.payload, SelfplayWork)
    assert (first.config, first.payload.games, first.payload.weights) == (CONFIG, 64, None)


def test_selfplay_queue_is_filled_only_to_its_target() -> None:
    ledger = Ledger.bootstrap()
    for command in populate(ledger.state, PIPELINE, 3):
        ledger.do(command)
    assert populate(ledger.state, PIPELINE, 3) == []
    ledger.claim(slots=2)
    assert len(populate(ledger.state, PIPELINE, 3)) == 2
    assert populate(ledger.state, PIPELINE, 0) == []
    many = msgspec.structs.replace(PIPELINE, selfplay_pending_per_slot=3)
    assert len(populate(ledger.state, many, 3)) == 8


@pytest.mark.parametrize(
    "command",
    [
        c.SetConfigMode(config=CONFIG, mode="paused", by="n"),
        c.SetNodeMode(node="n", mode="draining", by="n"),
    ],
)
def test_nothing_is_queued_while_paused_or_when_every_node_drains(command: c.Command) -> None:
    ledger = Ledger.bootstrap()
    ledger.do(command)
    assert populate(ledger.state, PIPELINE, 2) == []
    ledger.do(join_command("m"))
    expected = 2 if isinstance(command, c.SetNodeMode) else 0
    assert len(populate(ledger.state, PIPELINE, 2)) == expected


def test_selfplay_leaves_room_in_the_queue_for_other_work() -> None:
    ledger = Ledger.bootstrap()
    two = msgspec.structs.replace(PIPELINE, configs=(CONFIG, "hex8_3p"))
    ledger.do(c.SetConfigMode(config="hex8_3p", mode="active", by="n"))
    assert len(populate(ledger.state, two, 5)) == 5
    planned = populate(ledger.state, two, 5 * MAX_LIVE_ITEMS)
    assert Counter(w.config for w in planned if isinstance(w, c.AddWork)) == {
        CONFIG: 50,
        "hex8_3p": 50,
    }


@pytest.mark.extended
def test_backpressure_lasts_until_the_low_watermark(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setitem(work.MAX_PENDING, "selfplay", MAX_LIVE_ITEMS)
    ledger = Ledger.bootstrap()
    subject = selfplay_jobs.SelfplayScheduler()
    items = [ledger.add() for _ in range(selfplay_jobs.STOP_AT - 1)]
    assert len(run_populator(subject, ledger.state, PIPELINE, 500)) == 1
    items.append(ledger.add())
    while len(items) > selfplay_jobs.RESUME_AT:
        assert run_populator(subject, ledger.state, PIPELINE, 600) == []
        ledger.do(c.CancelWork(item=items.pop(), by="n"))
    assert len(run_populator(subject, ledger.state, PIPELINE, 201)) == 1
    items.append(ledger.add())
    assert len(run_populator(subject, ledger.state, PIPELINE, 202)) == 1


@pytest.mark.extended
def test_three_thousand_slots_all_get_work() -> None:
    ledger, populator, claimed = (
        Ledger.bootstrap(),
        selfplay_jobs.SelfplayScheduler(),
        0,
    )
    while claimed < 3_000:
        planned = run_populator(populator, ledger.state, PIPELINE, 3_000)
        assert planned
        for command in planned:
            ledger.do(command)
        claimed += len(ledger.claim(slots=len(planned)).items)


def test_remaining_capacity_goes_to_underserved_configurations() -> None:
    ledger = Ledger.bootstrap()
    three = msgspec.structs.replace(PIPELINE, configs=(CONFIG, "hex8_3p", "hex8_4p"))
    for config in three.configs[1:]:
        ledger.do(c.SetConfigMode(config=config, mode="active", by="n"))
    for _ in range(93):
        ledger.add()
    planned = populate(ledger.state, three, 100)
    assert [w.config for w in planned if isinstance(w, c.AddWork)] == [
        "hex8_3p", "hex8_4p", "hex8_3p", "hex8_4p", "hex8_3p", "hex8_4p", "hex8_3p",
    ]  # fmt: skip


@pytest.mark.parametrize(
    ("kind", "config", "seconds"),
    [
        ("selfplay", "hex8_2p", 7_200),
        ("training", "square8_4p", 7_200),
        ("training", "square19_2p", 14_400),
        ("training", "hexagonal_3p", 18_000),
        ("evaluation", "hex8_2p", 3_600),
        ("evaluation", "square8_2p", 7_200),
        ("evaluation", "square19_2p", 10_800),
        ("evaluation", "hexagonal_2p", 14_400),
    ],
)
def test_timeout_depends_on_kind_and_board(kind: work.Kind, config: str, seconds: int) -> None:
    assert compute_work_timeout_s(kind, config, 1.0) == seconds
    assert compute_work_timeout_s(kind, config, 2.5) == seconds * 5 // 2


@pytest.mark.parametrize(
    ("played", "slots", "games"),
    [(0, 1, 128), (0, 4, 32), (0, 16, 8), (0, 900, 128), (8_000, 16, 50), (8_000, 64, 50)],
)
def test_buffered_games_add_up_to_one_training_round(played: int, slots: int, games: int) -> None:
    ledger = Ledger.bootstrap()
    if played:
        rows = 20 * played
        facts = msgspec.structs.replace(shard(1), games=played, full_rows=rows, decisions=rows)
        ledger.do(c.RegisterShard(item=1, claim=1, shard=facts))
    assert populate(ledger.state, PipelineSettings(), slots)[0].payload.games_per_shard == games
    fixed = PipelineSettings(scale_with_throughput=False)
    assert populate(ledger.state, fixed, slots)[0].payload.games_per_shard == 128
