"""A node says which graphics cards it can compute on, and takes work for them only while it can."""

import os
import subprocess
import tempfile
from pathlib import Path

import pytest
import trio
from cluster_support import join_command
from msgspec.structs import replace
from trio.testing import MockClock

from ringrift.node.health.machine import GpuReading
from ringrift.node.lifecycle.member import find_gpu_model
from tests.node.driver_support import joining, site
from tests.node.process_support import DEADLINE_S, PROFILE, Site, games

CARDS = (
    GpuReading("Tesla T4", number=0, id="GPU-a"),
    GpuReading("NVIDIA H100", number=1, id="GPU-b"),
)


@pytest.mark.parametrize(
    ("found", "chosen", "finds", "model", "why"),
    [
        (CARDS, None, True, "Tesla T4", ""),
        (CARDS, "1", True, "NVIDIA H100", ""),
        (CARDS, "", True, None, "CUDA_VISIBLE_DEVICES names none of them"),
        (CARDS, None, False, None, "PyTorch cannot use them: see `ringrift doctor`"),
        ((), "0", True, None, "none answers"),
    ],
)
def test_a_node_has_a_card_where_its_children_can_compute_on_one(
    found: tuple[GpuReading, ...], chosen: str | None, finds: bool, model: str | None, why: str
) -> None:
    assert find_gpu_model(found, chosen, lambda: finds) == (model, why)


def test_pytorch_is_asked_only_where_there_is_a_card() -> None:
    """It takes seconds."""
    assert find_gpu_model((), None, lambda: pytest.fail("it was asked")) == (None, "none answers")


async def test_a_node_whose_last_card_failed_says_that_it_has_none(
    autojump_clock: MockClock,
) -> None:
    async with site() as here, trio.open_nursery() as nursery:
        works, member = [True], joining(here, 1, [])
        life = member.join.life
        member.join = replace(
            join_command("n"), life=replace(life, abilities=replace(life.abilities, gpu="Tesla T4"))
        )
        member.has_gpu = lambda: works[0]
        nursery.start_soon(member.run, here.reporter)

        async def told() -> str | None:
            await trio.sleep(3)
            said = here.replica.state.members.rows["n"].life
            assert said is not None
            return said.abilities.gpu

        assert await told() == "Tesla T4"
        works[0] = False
        assert await told() is None
        works[0] = True
        assert await told() == "Tesla T4"
        nursery.cancel_scope.cancel()


def test_a_machine_without_cards_says_so_and_works_with_a_profile_for_them() -> None:
    with tempfile.TemporaryDirectory(prefix="ringrift-") as directory:
        site = Site(Path(directory))
        site.profile.write_text(f'extends = "h100"\n{PROFILE}')
        with subprocess.Popen(
            site.command("ringrift.node.lifecycle.sentinel"),
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            text=True,
            env=os.environ | {"CUDA_VISIBLE_DEVICES": ""},
        ) as node:
            try:
                assert node.stdout is not None
                told = node.stdout.readline()
                assert "is for machines with NVIDIA cards, and " in told
                assert told.endswith("This node works on its processor.\n")
                status = site.until(lambda status: games(status) > 0)
                assert status.nodes[0].cards == ()
            finally:
                node.terminate()
                assert node.wait(DEADLINE_S) == 0
                site.client.close()
