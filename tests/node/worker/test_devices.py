"""GPU selection and load balancing."""

from collections import deque
from contextlib import ExitStack

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringrift.node.worker.devices import GpuAllocator, choose_training_gpus, select_visible_gpus
from ringrift.node.worker.kinds.training import TrainingHandler
from ringrift.train.base.gpus import format_cuda_unavailable
from ringrift.train.base.nvml import GpuReading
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
MATCH = EvaluationJob(CONFIG, RUN, Weights("0" * 64, "model"), "random-1")


TRAINING = TrainingJob("hex8_2p", "0" * 32, "out", (), new_rows=1)


def make_gpus(count: int) -> tuple[GpuReading, ...]:
    return tuple(
        GpuReading("NVIDIA H100", 50.0, 1, 2, number=n, id=f"GPU-{n}c") for n in range(count)
    )


@pytest.mark.parametrize(
    ("count", "visible", "gpus"),
    [
        (0, None, ()),
        (2, None, ("GPU-0c", "GPU-1c")),
        (8, "2, 3", ("GPU-2c", "GPU-3c")),
        (8, "GPU-5", ("GPU-5c",)),
        (8, "", ()),  # An empty value hides all GPUs.
        (8, "1,-1,2", ("GPU-1c",)),  # CUDA stops at the first invalid entry.
        (0, "0", ()),  # The variable is set on a machine without GPUs.
    ],
)
def test_cuda_visible_devices_selects_gpus(count: int, visible: str | None, gpus) -> None:
    assert select_visible_gpus(make_gpus(count), visible) == gpus


def test_gpu_without_uuid_is_identified_by_index() -> None:
    assert select_visible_gpus([GpuReading("Orin", number=1)], None) == ("1",)


@pytest.mark.extended
@given(st.integers(1, 8), st.lists(st.booleans(), max_size=60))
def test_new_job_gets_least_loaded_gpu(count: int, steps: list[bool]) -> None:
    devices, held = (
        GpuAllocator(tuple(map(str, range(count)))),
        deque[tuple[str | None, ExitStack]](),
    )
    for starts in steps:
        if starts or not held:
            used = [gpu for gpu, _ in held]
            stack = ExitStack()
            gpu = stack.enter_context(devices.allocate(GAMES))
            assert used.count(gpu) == min(used.count(str(each)) for each in range(count))
            held.append((gpu, stack))
        else:
            held.popleft()[1].close()


@pytest.mark.parametrize("job", [GAMES, MATCH, TRAINING])
def test_allocation_is_empty_without_gpus(job: JobSpec) -> None:
    with GpuAllocator(()).allocate(job) as gpu:
        assert gpu == ""


@pytest.mark.parametrize(
    ("job_counts", "reserved", "limit", "gpus"),
    [
        ({"0": 0, "1": 0}, set(), 8, ("0", "1")),
        ({"0": 5, "1": 6, "2": 5}, set(), 8, ("0", "1", "2")),  # Shared with self-play.
        ({"0": 5, "1": 6, "2": 5}, {"0"}, 8, ("1", "2")),
        ({"0": 3, "1": 2}, {"0", "1"}, 8, ("1",)),  # All reserved: use the least loaded.
        ({"0": 1, "1": 0, "2": 0}, set(), 2, ("1", "2")),
        ({"0": 1, "1": 0}, set(), 1, ("1",)),
        ({"MIG-a": 1, "MIG-b": 0}, set(), 8, ("MIG-b",)),  # MIG instances cannot be combined.
        ({"GPU-a": 0}, set(), 8, ("GPU-a",)),
    ],
)
def test_training_gets_unreserved_gpus_up_to_limit(
    job_counts: dict[str, int], reserved: set[str], limit: int, gpus: tuple[str, ...]
) -> None:
    assert choose_training_gpus(job_counts, reserved, limit) == gpus


def test_training_reserves_gpus_until_it_ends() -> None:
    devices = GpuAllocator(("0", "1", "2"))
    with devices.allocate(MATCH) as match, devices.allocate(GAMES) as games:
        assert (match, games) == ("0", "1")
        with (
            devices.allocate(TRAINING, 2) as first,
            devices.allocate(TRAINING, 8) as second,
        ):
            assert (first, second) == ("0,2", "1")
        with devices.allocate(TRAINING, 1) as gpus:
            assert gpus == "2"
    with devices.allocate(TRAINING, 8) as gpus:
        assert gpus == "0,1,2"
    with devices.allocate(TRAINING, 2) as gpus:
        assert gpus == "0,1"


def test_unresponsive_gpu_is_skipped_until_it_recovers() -> None:
    devices, (first, second, third) = GpuAllocator(("GPU-0c", "GPU-1c", "GPU-2c")), make_gpus(3)
    assert devices.update((first, second, third)) == ""
    assert devices.update((first, third)) == "2 of 3 GPUs available: GPU-1c is not responding"
    with devices.allocate(TRAINING, 8) as gpus:
        assert gpus == "GPU-0c,GPU-2c"
    assert devices.update(()) == "0 of 3 GPUs available: GPU-0c is not responding (and 2 more)"
    with devices.allocate(TRAINING, 8) as gpus, devices.allocate(GAMES) as gpu:
        assert (gpus, gpu) == ("", "")
    assert devices.update((first, second, third)) == ""
    assert devices.available == devices.names


def test_gpu_unavailable_code_disables_gpu() -> None:
    devices = GpuAllocator(("1", "11"))
    devices.record_result("1,11", Failed("any text", code="gpu_unavailable", gpu="11"))
    devices.record_result("1", Failed(format_cuda_unavailable("1")))  # Only the code is matched.
    devices.record_result("", Finished(None))
    assert devices.available == ("1",)
    status = devices.update(make_gpus(12))
    assert status.startswith(f"1 of 2 GPUs available: {format_cuda_unavailable('11')}")


def test_gpus_are_reported_and_disabled_without_cuda() -> None:
    devices = GpuAllocator(("GPU-0c", "GPU-1c"), cuda_available=False)
    assert devices.update(make_gpus(2)).startswith(
        f"0 of 2 GPUs available: {format_cuda_unavailable('GPU-0c')}"
    )
    with devices.allocate(GAMES) as gpu:
        assert gpu == ""


def test_gpu_views_list_running_jobs() -> None:
    devices = GpuAllocator(("GPU-0c", "GPU-1c"))
    devices.update(make_gpus(2))
    with (
        devices.allocate(GAMES),
        devices.allocate(TRAINING, 8),
        devices.allocate(GAMES),
        devices.allocate(GAMES),
    ):
        first, second = devices.views()
    assert first.work == ("2 × selfplay hex8_2p", "training hex8_2p")
    assert second.work == ("training hex8_2p", "selfplay hex8_2p")
    assert (first.name, first.busy_percent, first.memory_bytes) == ("NVIDIA H100", 50.0, 2)
    assert [gpu.work for gpu in devices.views()] == [(), ()]


@pytest.mark.parametrize(
    ("preset", "new_rows", "batch_size", "gpus"),
    [
        ("scout", 100_000, 1024, 0),
        ("v3", 15_000, 1024, 1),
        ("v3", 1_000_000, 256, 2),
        ("v3", 1_000_000, 1024, 8),
    ],
)
def test_only_large_training_jobs_use_several_gpus(preset, new_rows, batch_size, gpus) -> None:
    job = TrainingJob(
        "hex8_2p", "0" * 32, "out", (), new_rows, threads=24, preset=preset, batch_size=batch_size
    )
    assert TrainingHandler().count_useful_gpus(job) == gpus
