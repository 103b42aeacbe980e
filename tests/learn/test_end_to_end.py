"""Train a model from random weights with a real node and real jobs, then play with it."""

import subprocess
import sys
from pathlib import Path

from ringrift import load_model
from ringrift.learn.events import ShardAdded, TrainingFinished
from ringrift.learn.journal import read_events

RINGRIFT = Path(sys.executable).with_name("ringrift")
TIMEOUT_S = 900.0
"""Includes compiling the kernels on a new machine."""


def test_learn_trains_a_model_that_plays_legal_moves(tmp_path: Path) -> None:
    run = tmp_path / "run"
    arguments = ["learn", "--config", "hex8_2p", "--once", "--cores", "1", "--out", run]
    subprocess.run([RINGRIFT, *arguments], check=True, timeout=TIMEOUT_S)

    events, _ = read_events((run / "journal").read_bytes(), "journal")
    (trained,) = (event for event in events if isinstance(event, TrainingFinished))
    samples = sum(event.full_rows for event in events if isinstance(event, ShardAdded))
    assert 0 < trained.seen_rows <= samples
    assert trained.rows_drawn > 0

    model = load_model(run / "models" / f"{trained.sha256}.safetensors")
    game = model.new_game()
    assert model.best_move(game, simulations=4) in game.legal()
