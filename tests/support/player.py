"""Small models and sample positions for the tests of the model API and the move server."""

import random
from functools import cache
from pathlib import Path

import torch

from ringrift import Config, Game, Model, Network, WeightsInfo, initial_network, save_weights
from ringrift.engine.rng import randbelow, seed_rng
from ringrift.engine.state import PART, new_state, tables_for
from ringrift.train.data.replay import Referee

RECOVERY = (
    "RR1|square8|n=2|ph=movement|p=1|hand=0,14|elim=2,14|terr=0,0|S=0,7:122;7,7:122"
    "|M=0,0:1;1,0:1;2,1:1;3,0:1;4,0:1|C=|must=-|pend=-|rec=0|act=0|lps=1:0-:0:0|swap=0|win=-"
)
"""Seat 1 can slide a marker into an overlong line, which search chooses in up to three parts."""


def build_network(config: str, seed: int = 1) -> Network:
    """Return a one-block network whose value head, unlike an untrained one, is not constant."""
    network = initial_network(Config.parse(config), seed, "tiny", blocks=1, channels=32)
    generator = torch.Generator().manual_seed(seed)
    with torch.no_grad():
        network.value.wins.weight.normal_(std=0.05, generator=generator)
    return network.eval()


@cache
def get_model(config: str) -> Model:
    return Model(build_network(config), config, "ab" * 32, 1)


def save_model(directory: Path, config: str = "hex8_2p", seed: int = 1) -> Path:
    """Write a model to `<sha256>.safetensors`."""
    network = build_network(config, seed)
    info = WeightsInfo(config=config, architecture=network.architecture, parent=None, run_id="")
    return save_weights(directory, network, info).path


@cache
def get_start(config: str) -> str:
    """Return the initial position or, on a large board, one near the end of a random game."""
    tables = tables_for(Config.parse(config))
    if tables.cells <= 64:
        return Game.new(config).state
    referee, row, rng = Referee(tables), new_state(tables), seed_rng(1)
    choices, decisions = referee.apply_forced_moves(row)[0], []
    while len(choices):
        if not row[PART]:
            decisions.append(row.copy())
        choices = referee.play(row, int(choices[randbelow(rng, len(choices))]))[0]
    return Game(tables, decisions[-2]).state


def play_randomly(config: str, seed: int) -> list[Game]:
    """Return every position of a random game, including the last."""
    game, rng = Game.new(config), random.Random(seed)
    positions = [game.copy()]
    while game.result is None:
        game.play(rng.choice(game.legal()))
        positions.append(game.copy())
    return positions
