"""The header of a network's file says which preset it is of, and no file makes that fail."""

from pathlib import Path
from typing import get_args

import pytest

from ringrift.engine.config import Config
from ringrift.train.base.header import read_architecture
from ringrift.train.network import initial_network
from ringrift.train.network.weights import WeightsInfo, save_weights
from ringrift.wire.job import Preset
from ringrift.wire.presets import TRUNKS


def test_every_preset_that_can_be_chosen_has_its_words():
    assert set(TRUNKS) == set(get_args(Preset))


@pytest.mark.parametrize(
    ("preset", "scalars", "words"),
    [*((name, 0, words) for name, words in TRUNKS.items()), ("tiny", 21, "4 × 48, 21 scalars")],
)
def test_a_saved_network_is_named_by_its_trunk(
    tmp_path: Path, preset: str, scalars: int, words: str
):
    net = initial_network(Config.parse("hex8_2p"), 1, preset, scalars=scalars)
    about = WeightsInfo(
        config="hex8_2p", architecture=net.architecture, parent=None, run_id="0" * 32
    )
    assert read_architecture(save_weights(tmp_path, net, about).path) == words


@pytest.mark.parametrize(
    "content",
    [
        b"",
        b"\xff" * 100,
        b"\x02" + bytes(7) + b"[]",
        b"\x02" + bytes(7) + b"{}",
        b"\x19" + bytes(7) + b'{"__metadata__": "nobody"}',
    ],
)
def test_another_file_has_no_architecture(tmp_path: Path, content: bytes):
    path = tmp_path / "file"
    assert read_architecture(path) is None
    path.write_bytes(content)
    assert read_architecture(path) is None
