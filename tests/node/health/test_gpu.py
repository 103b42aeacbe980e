"""What NVIDIA's library says of cards, and that its absence is no failure."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
import torch

from ringrift.node.health.machine import GpuReading, diagnose_host, query_gpus, torch_can_use_gpus
from ringrift.wire.peer import Gpu

GB = 1_000_000_000


class NVMLError(Exception):
    pass


class Library:
    """A stand-in for `pynvml` with some cards, of which `fails` says what the first cannot tell.

    Its last is shared out in as many `parts`, of the three that there can be.
    """

    NVMLError = NVMLError

    def __init__(self, fails: str = "", count: int = 1, parts: int = 0) -> None:
        self.fails, self.count, self.parts, self.open = fails, count, parts, 0

    def _may(self, name: str, number: float = 0) -> None:
        if (name == self.fails and number == 0) or (name == "load" and number % 1):
            raise NVMLError

    def nvmlInit(self) -> None:  # noqa: N802 - its name there
        self._may("init")
        self.open += 1

    def nvmlShutdown(self) -> None:  # noqa: N802
        self.open -= 1

    def nvmlDeviceGetCount(self) -> int:  # noqa: N802
        return self.count

    def nvmlDeviceGetHandleByIndex(self, number: int) -> int:  # noqa: N802
        self._may("handle", number)
        return number

    def nvmlDeviceGetMigMode(self, handle: int) -> list[int]:  # noqa: N802
        if not self.parts:
            raise NVMLError
        return [int(handle == self.count - 1), 0]

    def nvmlDeviceGetMaxMigDeviceCount(self, handle: int) -> int:  # noqa: N802
        return 3

    def nvmlDeviceGetMigDeviceHandleByIndex(self, handle: int, index: int) -> float:  # noqa: N802
        if index >= self.parts:
            raise NVMLError
        return handle + (index + 1) / 4

    def nvmlDeviceGetName(self, handle: float) -> bytes:  # noqa: N802
        return b"NVIDIA H100 MIG 1g.10gb" if handle % 1 else b"NVIDIA H100"

    def nvmlDeviceGetUUID(self, handle: float) -> str:  # noqa: N802
        self._may("id", handle)
        return f"{'MIG' if handle % 1 else 'GPU'}-{handle}"

    def nvmlDeviceGetMemoryInfo(self, handle: float) -> SimpleNamespace:  # noqa: N802
        return SimpleNamespace(used=5 * GB, total=80 * GB)

    def nvmlDeviceGetUtilizationRates(self, handle: float) -> SimpleNamespace:  # noqa: N802
        self._may("load", handle)
        return SimpleNamespace(gpu=97)

    def nvmlDeviceGetTemperature(self, handle: float, sensor: int) -> int:  # noqa: N802
        self._may("heat", handle)
        return 71

    def nvmlDeviceGetTemperatureThreshold(self, handle: float, which: int) -> int:  # noqa: N802
        return 90


WELL = GpuReading("NVIDIA H100", 97.0, 5 * GB, 80 * GB, 71, 90, id="GPU-0")
SECOND = replace(WELL, number=1, id="GPU-1")


def test_a_card_is_named_and_measured() -> None:
    library = Library()
    assert query_gpus(library) == (WELL,)
    assert library.open == 0


def test_a_card_that_does_not_tell_hides_no_other() -> None:
    """One that fell off the bus has nothing to tell."""
    assert query_gpus(Library("load", 2)) == (replace(WELL, busy_percent=None), SECOND)
    assert query_gpus(Library("heat", 2)) == (replace(WELL, heat_c=None), SECOND)
    assert query_gpus(Library("handle", 2)) == (SECOND,)
    assert query_gpus(Library("id", 2)) == (replace(WELL, id=""), SECOND)


def test_a_card_that_is_shared_out_is_its_parts() -> None:
    whole, *parts = query_gpus(Library(count=2, parts=2))
    assert whole == WELL and whole.usage == Gpu(97.0, 5 * GB, 80 * GB)
    assert [part.id for part in parts] == ["MIG-1.25", "MIG-1.5"]
    assert parts[0].name == "NVIDIA H100 MIG 1g.10gb"
    # Its load is not known, so others are told nothing rather than that it has none.
    assert (parts[0].busy_percent, parts[0].memory_bytes, parts[0].usage) == (None, 80 * GB, None)


@pytest.mark.parametrize(
    ("name", "means"),
    [("1", True), ("0", False), ("GPU-1", True), ("GPU-", True), ("MIG-1", False)],
)
def test_cards_go_by_number_or_by_the_begin_of_their_id(name: str, means: bool) -> None:
    assert SECOND.matches(name) is means


@pytest.mark.parametrize(
    ("program", "finds"), [("import sys; sys.exit(3)", False), ("", True), ("1 / 0", True)]
)
def test_only_a_clear_no_of_pytorch_keeps_cards_idle(program: str, finds: bool) -> None:
    assert torch_can_use_gpus(program) is finds


def test_pytorch_for_processors_finds_no_card() -> None:
    assert torch_can_use_gpus() is torch.cuda.is_available()


def test_a_card_that_is_too_hot_and_too_many_open_files_are_told() -> None:
    silent = GpuReading("NVIDIA H100")
    assert diagnose_host([silent, WELL], 500, 1024) == ""
    hot = GpuReading("NVIDIA H100", temperature_c=91, throttle_c=90)
    assert (
        diagnose_host([WELL, hot], 5, 1024)
        == "NVIDIA H100 is at 91 °C: it slows down from 90 °C on"
    )
    assert diagnose_host([], 500, 1024) == ""
    assert diagnose_host([], 500, 1024, gpu=True).startswith("no NVIDIA card answers")
    assert diagnose_host([WELL], 900, 1024) == "900 files and connections are open, 1,024 may be"


def test_a_card_is_full_when_no_other_child_fits() -> None:
    """What counts is the room that is left: five hundredths of a large card are plenty."""

    def with_free(free: int, total: int = 80 * GB) -> GpuReading:
        return replace(SECOND, memory_used_bytes=total - free, memory_bytes=total)

    assert diagnose_host([WELL, with_free(4 * GB)], 5, 1024) == ""
    assert diagnose_host([with_free(GB, 2 * GB)], 5, 1024) == ""
    assert diagnose_host([WELL, with_free(GB // 2)], 5, 1024) == (
        "NVIDIA H100 has 0.5 GB of its memory free, too little for another child: end other "
        "programs on it, or set fewer worker.slots"
    )


@pytest.mark.parametrize("fails", ["init", "handle"])
def test_a_driver_that_does_not_answer_is_no_card(fails: str) -> None:
    library = Library(fails)
    assert query_gpus(library) == ()
    assert library.open == 0
