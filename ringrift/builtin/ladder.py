"""The rating anchors: one fixed model at several search budgets, and their calibration matches.

An anchor is a baseline, so its name identifies its strength. A change to the model, its conversion
to other game configurations or the moves that the search chooses needs new names, such as
anchor-32v2, and a new calibration.
"""

from pathlib import Path

import msgspec

from ringrift.builtin import DIRECTORY
from ringrift.wire.decoding import json_decoder

MODEL_PATH = DIRECTORY / "anchors" / "hex8_2p-g58.safetensors"
MODEL_CONFIG = "hex8_2p"
MODEL_SHA256 = "45b9df50caafebae33964622c2dd83463baef0b11b8d766f2b538b50d0a83906"
GAMES_PATH = DIRECTORY / "anchors" / "known_games.shard"
GAMES_SHA256 = "dd9d10fa30f928ffc9948cc1dd28b60ba95043c75305dfd4a41985ed5ae05641"
"""The games on which the known-answer check trains."""
CALIBRATION_PATH = DIRECTORY / "anchors" / "calibration.jsonl"
BUILTIN_MATCHES_PATH = DIRECTORY / "anchors" / "builtin.jsonl"
"""The built-in models against an anchor. `lone` is the model's hash.

A game configuration's last match is that of its current model. The others hold the ratings of
clusters that started from an earlier release's model.
"""

ANCHOR_SIMULATIONS = {"anchor-2": 2, "anchor-8": 8, "anchor-32": 32, "anchor-128": 128}
"""Each anchor's simulations per move. A factor of four is worth about 150 Elo with two players."""


class CalibrationMatch(msgspec.Struct, frozen=True):
    """A match in which the anchor `lone` took one seat and the baseline `others` took the rest.

    Attributes:
        histogram: The number of openings in which `lone` won 0, 1, 2, ... games.
    """

    config: str
    lone: str
    others: str
    histogram: tuple[int, ...]


def read_calibration(path: Path = CALIBRATION_PATH) -> list[CalibrationMatch]:
    """Read the calibration matches that `benchmarks/experiments/calibrate_anchors.py` writes."""
    return json_decoder(CalibrationMatch).decode_lines(path.read_bytes())
