"""Reading a model's architecture from its file header."""

from pathlib import Path
from typing import get_args

import pytest

from ringrift.engine.config import Config
from ringrift.train.base.header import read_architecture
from ringrift.train.network import initial_network
from ringrift.train.network.weights import WeightsInfo, save_weights
from ringrift.wire.job import Preset
from ringrift.wire.presets import LOOKAHEAD_TRUNKS, PARAMETERS, TRUNKS


def test_every_preset_has_a_description():
    assert set(TRUNKS) == set(get_args(Preset))


@pytest.mark.extended
@pytest.mark.parametrize(
    ("preset", "scalars", "expected"),
    [
        *((name, 0, expected) for name, expected in TRUNKS.items() if name != "v5-heavy"),
        ("tiny", 21, "4 × 48, 21 scalars"),
    ],
)
def test_saved_model_header_describes_trunk(
    tmp_path: Path, preset: str, scalars: int, expected: str
):
    net = initial_network(Config.parse("hex8_2p"), 1, preset, scalars=scalars)
    info = WeightsInfo(
        config="hex8_2p", architecture=net.architecture, parent=None, run_id="0" * 32
    )
    assert read_architecture(save_weights(tmp_path, net, info).path) == expected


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
def test_invalid_file_has_no_architecture(tmp_path: Path, content: bytes):
    path = tmp_path / "file"
    assert read_architecture(path) is None
    path.write_bytes(content)
    assert read_architecture(path) is None


@pytest.mark.extended
@pytest.mark.parametrize("preset", LOOKAHEAD_TRUNKS)
def test_large_preset_with_lookahead_has_its_listed_name_and_size(tmp_path: Path, preset: str):
    net = initial_network(Config.parse("hex8_2p"), 1, preset, outlook=True)
    info = WeightsInfo(config="hex8_2p", architecture=net.architecture, parent=None, run_id="")
    assert read_architecture(save_weights(tmp_path, net, info).path) == LOOKAHEAD_TRUNKS[preset]
    parameters = sum(parameter.numel() for parameter in net.parameters())
    assert parameters == pytest.approx(PARAMETERS[preset], rel=0.1)
