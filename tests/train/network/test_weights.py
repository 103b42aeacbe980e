"""Deterministic saving and strict validation of weights files."""

from pathlib import Path

import msgspec
import pytest
import torch
from safetensors.torch import save

from ringrift.engine.config import Config
from ringrift.train.network import Network, initial_network
from ringrift.train.network.weights import WeightsError, WeightsInfo, load_weights, save_weights
from tests.support.train.damaged_models import save_unchecked

HEX8 = Config.parse("hex8_2p")


def make_network() -> Network:
    return initial_network(HEX8, seed=1, blocks=1, channels=16)


def make_info(net: Network, **changes: object) -> WeightsInfo:
    metadata = WeightsInfo(
        config="hex8_2p", architecture=net.architecture, parent=None, run_id="0" * 32
    )
    return msgspec.structs.replace(metadata, **changes)


def test_weights_round_trip(tmp_path: Path):
    net = initial_network(HEX8, 1, "v5", blocks=1, channels=16, owner=True, pooling_every=1)
    expected = make_info(net, parent="1" * 64, budget="25% full with 32 simulations")
    file = save_weights(tmp_path, net, expected)
    assert file.path.name == f"{file.sha256}.safetensors"
    loaded_info, loaded = load_weights(file.path, HEX8, file.sha256)
    assert loaded_info == expected
    state = loaded.state_dict()
    assert all(torch.equal(tensor, state[name]) for name, tensor in net.state_dict().items())


def test_equal_weights_produce_identical_files(tmp_path: Path):
    net = make_network()
    first = save_weights(tmp_path / "a", net, make_info(net)).path.read_bytes()
    channels_last = make_network()
    channels_last.load_state_dict(net.state_dict())
    for parameter in channels_last.parameters():
        if parameter.dim() == 4:
            parameter.data = parameter.data.contiguous(memory_format=torch.channels_last)
    second = save_weights(tmp_path / "b", channels_last, make_info(net))
    assert second.path.read_bytes() == first


@pytest.mark.parametrize(
    ("config", "changes", "expected"),
    [
        ("square8_2p", {}, "hex8_2p, not square8_2p"),
        ("hex8_2p", {"encoding": 99}, "encoding version 99"),
    ],
)
def test_wrong_config_or_encoding_is_rejected(
    tmp_path: Path, config: str, changes: dict[str, object], expected: str
):
    net = make_network()
    file = save_unchecked(tmp_path, net, make_info(net, **changes))
    with pytest.raises(WeightsError, match=expected):
        load_weights(file.path, Config.parse(config))


def test_wrong_input_shape_is_rejected(tmp_path: Path):
    other = initial_network(Config.parse("square8_2p"), seed=1, blocks=1, channels=16)
    file = save_unchecked(tmp_path, other, make_info(other))
    with pytest.raises(WeightsError, match="shape for hex8_2p"):
        load_weights(file.path, HEX8)


def test_wrong_tensor_shape_is_rejected(tmp_path: Path):
    wide = initial_network(HEX8, seed=1, blocks=1, channels=32)
    file = save_unchecked(tmp_path, wide, make_info(make_network()))
    with pytest.raises(WeightsError, match=r"is float32.*, expected float32"):
        load_weights(file.path, HEX8)


def test_missing_or_unexpected_tensor_is_named_in_the_error(tmp_path: Path):
    plain, with_head = (
        make_network(),
        initial_network(HEX8, 1, blocks=1, channels=16, eliminations=True),
    )
    less = save_unchecked(tmp_path, plain, make_info(with_head))
    with pytest.raises(WeightsError, match=r"auxiliary\.eliminations\.bias is missing"):
        load_weights(less.path, HEX8)
    more = save_unchecked(tmp_path, with_head, make_info(plain))
    with pytest.raises(WeightsError, match=r"auxiliary\.eliminations\.bias is unexpected"):
        load_weights(more.path, HEX8)


def test_wrong_dtype_is_rejected(tmp_path: Path):
    net = make_network()
    file = save_unchecked(tmp_path, make_network().half(), make_info(net))
    with pytest.raises(WeightsError, match=r"is float16.*, expected float32"):
        load_weights(file.path, HEX8)


def test_invalid_architecture_is_rejected(tmp_path: Path):
    net = make_network()
    content = save_weights(tmp_path, net, make_info(net)).path.read_bytes()
    for was, bad in ((b'channels\\":16', b'channels\\":00'), (b'stem\\":3', b'stem\\":2')):
        assert was in content
        path = tmp_path / "bad.safetensors"
        path.write_bytes(content.replace(was, bad))
        with pytest.raises(WeightsError, match=r"is not a ringrift weights file"):
            load_weights(path, HEX8)


def test_non_finite_weights_are_rejected(tmp_path: Path):
    net = make_network()
    with torch.no_grad():
        net.value.wins.bias[0] = float("nan")
    file = save_unchecked(tmp_path, net, make_info(net))
    with pytest.raises(WeightsError, match="NaN"):
        load_weights(file.path, HEX8)


def test_corrupt_or_missing_file_is_rejected(tmp_path: Path):
    net = make_network()
    file = save_weights(tmp_path, net, make_info(net))
    good = file.path.read_bytes()
    file.path.write_bytes(good[:-1] + bytes([good[-1] ^ 1]))
    with pytest.raises(WeightsError, match=r"(?i)hash|checksum|SHA-256"):
        load_weights(file.path, HEX8, file.sha256)
    for broken in (b"", good[: len(good) // 2], b"\xff" * 64, save({"a": torch.zeros(1)})):
        file.path.write_bytes(broken)
        with pytest.raises(WeightsError, match=r"is not a ringrift weights file"):
            load_weights(file.path, HEX8)
    with pytest.raises(WeightsError, match=r"absent\.safetensors"):
        load_weights(tmp_path / "absent.safetensors", HEX8)
