"""Train a model from random weights with a real node and real jobs, then play with it."""

import subprocess
import sys
from pathlib import Path
from unittest.mock import Mock

from ringrift import load_model, load_weights
from ringrift.ops.learn.start_model import fetch_start_model
from ringrift.registry.registry import ModelRegistry

RINGRIFT = Path(sys.executable).with_name("ringrift")
TIMEOUT_S = 900.0
"""Includes compiling the kernels on a new machine."""


def test_learn_trains_a_model_that_records_its_settings_and_plays(tmp_path: Path) -> None:
    run = tmp_path / "run"
    options = ["--once", "--cores", "1", "--set", "pipeline.full_simulations=6", "--out", run]
    output = subprocess.check_output([RINGRIFT, "learn", *options], text=True, timeout=TIMEOUT_S)
    path = output.split()[-1]

    info, _ = load_weights(path, "hex8_2p")
    assert info.recipe.settings["pipeline.full_simulations"] == 6
    assert "6 simulations" in info.budget
    model = load_model(path)
    game = model.new_game()
    assert model.best_move(game, simulations=4) in game.legal()

    with ModelRegistry.locate(run) as registry:
        start = fetch_start_model(registry, "latest", None, tmp_path / "start", Mock())
    assert start.games == info.recipe.games > 0
    assert {file.name for file in (tmp_path / "start").iterdir()} == {model.sha256, start.state}
