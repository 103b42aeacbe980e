"""A node advertises a GPU only while its jobs can use one."""

import os
import subprocess
import tempfile
from pathlib import Path

import pytest
import trio
from msgspec.structs import replace
from trio.testing import MockClock

from ringrift.node.lifecycle.member import find_gpu_model
from ringrift.train.base.nvml import GpuReading
from tests.support.cluster.state.cluster import join_command
from tests.support.node.drivers import make_membership, run_voter
from tests.support.node.process import PROFILE, NodeProcess, games
from tests.support.processes import open_process
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.usefixtures("newest_format")

GPUS = (
    GpuReading("Tesla T4", number=0, id="GPU-a"),
    GpuReading("NVIDIA H100", number=1, id="GPU-b"),
)


@pytest.mark.parametrize(
    ("gpus", "visible", "cuda_works", "model", "reason"),
    [
        (GPUS, None, True, "Tesla T4", ""),
        (GPUS, "1", True, "NVIDIA H100", ""),
        (GPUS, "", True, None, "CUDA_VISIBLE_DEVICES selects none of them"),
        (GPUS, None, False, None, "PyTorch cannot use them (see `ringrift doctor`)"),
        ((), "0", True, None, "none was detected"),
    ],
)
def test_gpu_is_advertised_only_if_visible_and_usable(
    gpus: tuple[GpuReading, ...],
    visible: str | None,
    cuda_works: bool,
    model: str | None,
    reason: str,
) -> None:
    assert find_gpu_model(gpus, visible, lambda: cuda_works) == (model, reason)


def test_slow_pytorch_check_is_skipped_without_gpus() -> None:
    assert find_gpu_model((), None, lambda: pytest.fail("PyTorch was loaded")) == (
        None,
        "none was detected",
    )


async def test_gpu_is_withdrawn_while_all_gpus_fail(
    autojump_clock: MockClock,
) -> None:
    async with run_voter() as harness, trio.open_nursery() as nursery:
        works, member = [True], make_membership(harness, 1, [])
        boot = member.join.boot_record
        member.join = replace(
            join_command("n"),
            boot_record=replace(boot, abilities=replace(boot.abilities, gpu="Tesla T4")),
        )
        member.has_gpu = lambda: works[0]
        nursery.start_soon(member.run, harness.reporter)

        async def get_advertised_gpu() -> str | None:
            await trio.sleep(3)
            record = harness.replica.state.members.rows["n"].boot_record
            assert record is not None
            return record.abilities.gpu

        assert await get_advertised_gpu() == "Tesla T4"
        works[0] = False
        assert await get_advertised_gpu() is None
        works[0] = True
        assert await get_advertised_gpu() == "Tesla T4"
        nursery.cancel_scope.cancel()


@pytest.mark.extended
def test_gpu_profile_falls_back_to_cpu_with_warning() -> None:
    with tempfile.TemporaryDirectory(prefix="ringrift-") as directory:
        site = NodeProcess(Path(directory))
        site.profile.write_text(f'extends = "h100"\n{PROFILE}')
        with open_process(
            site.command("ringrift.node.lifecycle.sentinel"),
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            text=True,
            env=os.environ | {"CUDA_VISIBLE_DEVICES": ""},
        ) as node:
            try:
                assert node.stdout is not None
                warning = node.stdout.readline()
                assert "expects NVIDIA GPUs, but" in warning
                assert warning.endswith("Falling back to the CPU.\n")
                status = site.until(lambda status: games(status) > 0)
                assert status.nodes[0].cards == ()
            finally:
                node.terminate()
                assert node.wait(DEADLINE_S) == 0
                site.client.close()
