"""Children share the cards of a machine evenly."""

from collections import deque
from contextlib import ExitStack

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringrift.node.health.machine import GpuReading
from ringrift.node.worker.devices import GpuAllocator, choose_training_gpus, select_visible_gpus
from ringrift.train.base.gpus import format_cuda_unavailable
from ringrift.wire.job import (
    EvaluationJob,
    Failed,
    Finished,
    JobSpec,
    SelfplayJob,
    TrainingJob,
    Weights,
)

RUN, CONFIG = "ab" * 16, "hex8_2p"
GAMES = SelfplayJob(CONFIG, RUN, games=1, out_dir="out")
MATCH = EvaluationJob(CONFIG, RUN, Weights("0" * 64, "it"), "random-1")


def fit(threads: int = 8, batch_size: int = 64) -> JobSpec:
    return TrainingJob(CONFIG, RUN, "out", (), new_rows=1, threads=threads, batch_size=batch_size)


def some(count: int) -> tuple[GpuReading, ...]:
    return tuple(
        GpuReading("NVIDIA H100", 50.0, 1, 2, number=n, id=f"GPU-{n}c") for n in range(count)
    )


@pytest.mark.parametrize(
    ("count", "chosen", "cards"),
    [
        (0, None, ()),
        (2, None, ("GPU-0c", "GPU-1c")),
        (8, "2, 3", ("2", "3")),
        (8, "GPU-5", ("GPU-5",)),
        (8, "", ()),  # the operator wants none of them used
        (8, "1,-1,2", ("1",)),  # so NVIDIA's library reads it
        (0, "0", ()),  # the variable is there, and no card
    ],
)
def test_an_operator_may_choose_the_cards(count: int, chosen: str | None, cards) -> None:
    assert select_visible_gpus(some(count), chosen) == cards


def test_a_card_without_an_id_goes_by_its_number() -> None:
    assert select_visible_gpus([GpuReading("Orin", number=1)], None) == ("1",)


@given(st.integers(1, 8), st.lists(st.booleans(), max_size=60))
def test_a_new_child_gets_a_card_that_fewest_others_have(count: int, steps: list[bool]) -> None:
    devices, held = (
        GpuAllocator(tuple(map(str, range(count)))),
        deque[tuple[str | None, ExitStack]](),
    )
    for begins in steps:
        if begins or not held:
            used = [card for card, _ in held]
            child = ExitStack()
            card = child.enter_context(devices.allocate(GAMES))
            assert used.count(card) == min(used.count(str(each)) for each in range(count))
            held.append((card, child))
        else:
            held.popleft()[1].close()


@pytest.mark.parametrize("job", [GAMES, MATCH, fit()])
def test_without_a_card_children_have_none(job: JobSpec) -> None:
    with GpuAllocator(()).allocate(job) as card:
        assert card == ""


@pytest.mark.parametrize(
    ("children", "taken", "most", "cards"),
    [
        ({"0": 0, "1": 0}, set(), 8, ("0", "1")),
        ({"0": 5, "1": 6, "2": 5}, set(), 8, ("0", "1", "2")),  # selfplay goes on beside a fit
        ({"0": 5, "1": 6, "2": 5}, {"0"}, 8, ("1", "2")),
        ({"0": 3, "1": 2}, {"0", "1"}, 8, ("1",)),  # none is free: the one that fewest have
        ({"0": 1, "1": 0, "2": 0}, set(), 2, ("1", "2")),
        ({"0": 1, "1": 0}, set(), 1, ("1",)),
        ({"MIG-a": 1, "MIG-b": 0}, set(), 8, ("MIG-b",)),  # parts of one card cannot be joined
        ({"GPU-a": 0}, set(), 8, ("GPU-a",)),
    ],
)
def test_a_fit_has_every_card_that_no_other_fit_has(
    children: dict[str, int], taken: set[str], most: int, cards: tuple[str, ...]
) -> None:
    assert choose_training_gpus(children, taken, most) == cards


def test_a_fit_holds_its_cards_until_it_ends() -> None:
    devices = GpuAllocator(("0", "1", "2"))
    with devices.allocate(MATCH) as match, devices.allocate(GAMES) as games:
        assert (match, games) == ("0", "1")
        with devices.allocate(fit(threads=2)) as first, devices.allocate(fit()) as second:
            assert (first, second) == ("0,2", "1")
        with devices.allocate(fit(threads=1)) as cards:
            assert cards == "2"
    with devices.allocate(fit()) as cards:
        assert cards == "0,1,2"
    with devices.allocate(fit(batch_size=2)) as cards:
        assert cards == "0,1"


def test_a_card_that_does_not_answer_is_given_to_nobody_until_it_does() -> None:
    devices, (first, second, third) = GpuAllocator(("GPU-0c", "GPU-1c", "GPU-2c")), some(3)
    assert devices.update((first, second, third)) == ""
    assert devices.update((first, third)) == "2 of 3 cards work: GPU-1c does not answer"
    with devices.allocate(fit()) as cards:
        assert cards == "GPU-0c,GPU-2c"
    assert devices.update(()) == "0 of 3 cards work: GPU-0c does not answer (and 2 more)"
    with devices.allocate(fit()) as cards, devices.allocate(GAMES) as card:
        assert (cards, card) == ("", "")
    assert devices.update((first, second, third)) == ""
    assert devices.available == devices.names


def test_a_card_without_cuda_is_not_tried_again() -> None:
    devices = GpuAllocator(("1", "11"))
    why = Failed(f"training of hex8_2p failed: {format_cuda_unavailable('11')}")
    assert devices.record_result("1,11", why) == why
    assert devices.record_result("1", Failed("no games")) == Failed("no games")
    assert devices.record_result("", Finished(None)) == Finished(None)
    assert devices.available == ("1",)
    told = devices.update(some(12))
    assert told.startswith("1 of 2 cards work: PyTorch cannot use card 11")


def test_cards_that_pytorch_does_not_find_are_told_and_given_to_nobody() -> None:
    devices = GpuAllocator(("GPU-0c", "GPU-1c"), cuda_available=False)
    assert devices.update(some(2)).startswith("0 of 2 cards work: PyTorch cannot use card GPU-0c")
    with devices.allocate(GAMES) as card:
        assert card == ""


def test_each_card_shows_what_runs_on_it() -> None:
    devices = GpuAllocator(("GPU-0c", "GPU-1c"))
    devices.update(some(2))
    with (
        devices.allocate(GAMES),
        devices.allocate(fit()),
        devices.allocate(GAMES),
        devices.allocate(GAMES),
    ):
        first, second = devices.views()
    assert first.work == ("2 × selfplay of hex8_2p", "training of hex8_2p")
    assert second.work == ("training of hex8_2p", "selfplay of hex8_2p")
    assert (first.name, first.busy_percent, first.memory_bytes) == ("NVIDIA H100", 50.0, 2)
    assert [card.work for card in devices.views()] == [(), ()]
