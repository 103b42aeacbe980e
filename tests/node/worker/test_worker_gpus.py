"""A worker gives a fit all cards of its machine, and other children one."""

from pathlib import Path

import pytest
from cluster_support import training

from ringrift.train.base.gpus import format_cuda_unavailable
from tests.node.worker import test_worker
from tests.node.worker.test_worker import FAKE, site

TELLS = """
import os, runpy
with open({told!r}, "a") as told:
    print(os.environ.get("CUDA_VISIBLE_DEVICES"), file=told)
runpy.run_path({fake!r})
"""


async def test_a_fit_has_all_cards_and_selfplay_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    told, child = tmp_path / "told", tmp_path / "child.py"
    child.write_text(TELLS.format(told=str(told), fake=str(FAKE)))
    monkeypatch.setattr(test_worker, "FAKE", child)
    async with site(tmp_path) as here:
        worker = here.worker("good", 0.0, slots=8, cards=("0", "1", "2"))
        async with here.working(worker):
            games = await here.queue()
            await here.until(lambda: here.item(games).state == "completed")
            fit = await here.add(training(tuple(here.state.shards.rows)))
            await here.until(lambda: here.item(fit).state == "completed")
    # A fit has two of eight cores.
    assert told.read_text().split() == ["0", "0,1"]


FAILS_TO_FIT = """
import json, os, sys
spec = os.fdopen(0, "rb", 0, closefd=False).readline()
if json.loads(spec)["kind"] == "training":
    print(json.dumps({{"line": "failed", "reason": {reason!r}}}), flush=True)
    sys.exit(1)
again, given = os.pipe()
os.write(given, spec)
os.dup2(again, 0)
"""


async def test_a_card_on_which_a_fit_found_no_cuda_is_given_to_nobody(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    told, child = tmp_path / "told", tmp_path / "child.py"
    fails = FAILS_TO_FIT.format(reason=f"training failed: {format_cuda_unavailable('0')}")
    child.write_text(fails + TELLS.format(told=str(told), fake=str(FAKE)))
    monkeypatch.setattr(test_worker, "FAKE", child)
    async with (
        site(tmp_path) as here,
        here.working(here.worker("good", 0.0, slots=8, cards=("0",))),
    ):
        games = await here.queue()
        await here.until(lambda: here.item(games).state == "completed")
        fit = await here.add(training(tuple(here.state.shards.rows)), max_attempts=1)
        await here.until(lambda: here.item(fit).state == "failed")
        games = await here.queue()
        await here.until(lambda: here.item(games).state == "completed")
    assert told.read_text().splitlines() == ["0", ""]
