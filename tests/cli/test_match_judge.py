"""`ringrift match --judge`."""

import sys

import pytest

from ringrift.builtin import get_model_path
from ringrift.engine.config import Config
from ringrift.train.network.weights import load_weights, save_weights
from tests.support.cli import ringrift

# With the real number of attempts, this match would take a minute.
JOB_WITH_FEW_ATTEMPTS = """
import runpy
from ringrift.train.games import openings
openings._MAX_ATTEMPTS_PER_INDEX = 10
runpy.run_module("ringrift.train.job", run_name="__main__")
"""


@pytest.mark.extended
def test_judge_that_rejects_every_opening_is_reported(tmp_path, monkeypatch):
    job_command = (sys.executable, "-c", JOB_WITH_FEW_ATTEMPTS)
    monkeypatch.setattr("ringrift.ops.matches.runner.COMMAND", job_command)
    info, network = load_weights(get_model_path("hex8_2p"), Config.parse("hex8_2p"))
    network.state_dict()["value.wins.bias"][0] = 1000
    judge = save_weights(tmp_path, network, info).path
    command = "match --model builtin --against random-1 --openings 20 --simulations 0"
    done = ringrift(*command.split(), "--judge", judge, "--data", tmp_path / "no-node")
    assert done.returncode == 0, done.stderr
    assert "20 unbalanced openings" in done.stderr
