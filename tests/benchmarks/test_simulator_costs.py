"""The costs that the benchmark prints can replace those of the simulator."""

import sys

import pytest

from benchmarks import simulator_costs
from ringrift.sim.pipeline.hardware import costs
from ringrift.train.check import throughput


@pytest.mark.extended
def test_measured_costs_are_valid_definitions(monkeypatch, capsys):
    monkeypatch.setattr(sys, "argv", ["simulator_costs", "square8_2p", "--scale", "0.1"])
    monkeypatch.setattr(throughput, "CLIENT_BATCHES", 8)
    monkeypatch.setattr(simulator_costs, "BATCH", 1)
    monkeypatch.setattr(simulator_costs, "retain_freed_memory", lambda: None)
    simulator_costs.main()
    definitions, _, table = capsys.readouterr().out.partition("| Configuration")
    pasted = dict(vars(costs))
    exec(definitions, pasted)
    [game], [board] = pasted["GAME_COSTS"].values(), pasted["_BOARD_COSTS"].values()
    assert min(game) > 0 and min(board) > 0
    assert game.samples <= game.decisions < game.evaluations
    assert board.inference_us == costs.get_board_cost("square8").inference_us
    assert "`square8_2p`" in table
