"""Export metadata does not change a model's identity or its weights."""

import json
from pathlib import Path

import pytest
import torch
from safetensors import safe_open

from ringrift.engine.config import CONFIGS, Config
from ringrift.train.base.header import EXPORT_KEY, HeaderError, read_architecture
from ringrift.train.base.model_export import (
    Ancestor,
    ExportMetadata,
    inspect_model_file,
    restore_original,
    stream_export,
)
from ringrift.train.network import initial_network
from ringrift.train.network.weights import WeightsError, WeightsInfo, load_weights, save_weights
from ringrift.wire.views import RatingView
from tests.support.registry import CHAMPION, blob_path
from tests.support.train.model_files import add_export_metadata


def make_metadata(sha256: str, config: str = "hex8_2p", anchor: str = "a") -> ExportMetadata:
    return ExportMetadata(
        sha256=sha256,
        config=config,
        generation=2,
        status="champion",
        games_seen=100,
        lineage=(Ancestor("a" * 64, 1),),
        rating=RatingView(elo=1300.5, standard_error=20.0, games=80),
        anchor=anchor,
        anchor_elo=1200.0,
    )


@pytest.mark.extended
@pytest.mark.parametrize("config", CONFIGS, ids=lambda config: config.name)
def test_export_is_the_same_model(config: Config, tmp_path: Path) -> None:
    network = initial_network(config, 0)
    info = WeightsInfo(
        config=config.name, architecture=network.architecture, parent=None, run_id="0" * 32
    )
    original, exported = save_weights(tmp_path, network, info), tmp_path / "exported.safetensors"
    metadata = make_metadata(original.sha256, config.name)
    exported.write_bytes(add_export_metadata(original.path.read_bytes(), metadata))

    file = inspect_model_file(exported)
    assert (file.sha256, file.config, file.export) == (original.sha256, config.name, metadata)
    assert read_architecture(exported) == read_architecture(original.path)
    assert load_weights(exported, config, original.sha256)[0] == info
    assert restore_original(exported, tmp_path / "restored").name == original.path.name
    with safe_open(exported, "pt") as opened:
        assert json.loads(opened.metadata()[EXPORT_KEY])["rating"]["elo"] == 1300.5
        for name, tensor in network.state_dict().items():
            assert torch.equal(opened.get_tensor(name), tensor)


@pytest.mark.parametrize("padding", range(8))
def test_any_metadata_is_reversible_and_keeps_tensors_aligned(padding: int, tmp_path: Path) -> None:
    content, path = blob_path(CHAMPION).read_bytes(), tmp_path / "exported"
    metadata = make_metadata(CHAMPION, anchor='\\" ,é' + "x" * padding)
    chunks = [content[start : start + 5] for start in range(0, len(content), 5)]
    path.write_bytes(b"".join(stream_export(chunks, metadata)))
    assert (path.stat().st_size - len(content)) % 8 == 0
    assert restore_original(path, tmp_path).read_bytes() == content


def test_damaged_export_is_rejected(tmp_path: Path) -> None:
    content, path = blob_path(CHAMPION).read_bytes(), tmp_path / "exported"
    path.write_bytes(add_export_metadata(content[:-1] + b"\x01", make_metadata(CHAMPION)))
    with pytest.raises(HeaderError, match="damaged"):
        restore_original(path, tmp_path)
    with pytest.raises(WeightsError, match="damaged"):
        load_weights(path, Config.parse("hex8_2p"), CHAMPION)
