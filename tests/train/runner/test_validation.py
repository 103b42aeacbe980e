"""Models, optimizer states and shards are tested before they are used."""

import dataclasses
import shutil
from pathlib import Path

import pytest
import torch
from msgspec.structs import replace

from ringrift.cli.main import exit_on_error
from ringrift.cli.match import match
from ringrift.cli.selfplay import selfplay
from ringrift.engine.config import Config
from ringrift.train.base.artifacts import seal
from ringrift.train.data.shards import VERSION, read_shard, write_shard
from ringrift.train.network import initial_network
from ringrift.train.network.weights import load_state, load_weights, save_state
from ringrift.train.runner.importer import (
    ImportFileError,
    check_optimizer,
    inspect_file,
    order_for_import,
)
from ringrift.train.training.validation import check_model
from tests.support.paths import ROOT
from tests.support.train.damaged_models import save_unchecked

LEARN = ROOT / "tests/released/learn"
SHARD = min(LEARN.glob("shards/*"))
(MODEL,), (STATE,) = LEARN.glob("models/244e50a0*"), LEARN.glob("models/4484e8bd*")
HEX8 = Config.parse("hex8_2p")


def model_filled_with(value: float, suffix: str, folder: Path) -> Path:
    info, network = load_weights(MODEL, HEX8)
    for name, tensor in network.state_dict().items():
        if name.endswith(suffix):
            tensor.fill_(value)
    return save_unchecked(folder, network, info).path


@pytest.mark.parametrize(("value", "suffix"), [(1e30, "weight"), (1e7, "bias"), (-1, "_var")])
def test_finite_weights_with_unusable_outputs_are_rejected(tmp_path, value, suffix):
    with pytest.raises(ImportFileError, match="diverged"):
        inspect_file(model_filled_with(value, suffix, tmp_path))


@pytest.mark.extended
def test_selfplay_and_match_reject_a_diverged_model_before_playing(tmp_path, capsys, monkeypatch):
    monkeypatch.setattr("ringrift.train.base.process.limit_cpu_usage", lambda threads: None)
    bad = model_filled_with(1e30, "weight", tmp_path)
    for command in (
        lambda: selfplay(out=tmp_path / "out", games=1, model=bad),
        lambda: match(model=bad, against=["random-1"]),
        lambda: match(model=MODEL, against=[str(bad)]),
        lambda: match(model=MODEL, against=["random-1"], judge=bad),
    ):
        with pytest.raises(SystemExit, match="2"), exit_on_error():
            command()
        assert str(bad) in capsys.readouterr().err
    assert not (tmp_path / "out").exists()


@pytest.mark.extended
@pytest.mark.parametrize(("name", "preset"), [("square8_3p", "scout"), ("hexagonal_4p", "tiny")])
def test_newly_initialized_models_pass_validation(name, preset):
    config = Config.parse(name)
    check_model(initial_network(config, 0, preset), config, fused=True)


def test_huge_declared_architecture_is_not_allocated(tmp_path):
    info, network = load_weights(MODEL, HEX8)
    huge = replace(info, architecture=replace(info.architecture, blocks=2, channels=2048))
    with pytest.raises(ImportFileError, match="too small"):
        inspect_file(save_unchecked(tmp_path, network, huge).path)


def test_flipped_bit_in_a_file_named_by_its_hash_is_detected(tmp_path):
    copy = Path(shutil.copy(MODEL, tmp_path / MODEL.stem))
    content = bytearray(copy.read_bytes())
    content[-4] ^= 1
    copy.write_bytes(content)
    with pytest.raises(ImportFileError, match="damaged"):
        inspect_file(copy)


@pytest.mark.extended
@pytest.mark.parametrize(
    ("prefix", "change"),
    [
        ("exp_avg/", lambda t: t * torch.nan),
        ("exp_avg/", lambda t: t + 1e20),
        ("exp_avg/", lambda t: t.flatten()[:1].clone()),
        ("exp_avg_sq/", lambda t: t - 1),
        ("exp_avg_sq/", lambda t: t + 1e30),
        ("step/", lambda t: -t),
        ("step/", lambda t: t.long()),
        ("average/", lambda t: t + 1),
        ("network/", lambda t: t * 10**12),
    ],
)
def test_unusable_optimizer_state_is_rejected(tmp_path, prefix, change):
    tensors, facts = load_state(STATE, STATE.stem)
    changed = {name: change(t) if name.startswith(prefix) else t for name, t in tensors.items()}
    state = save_state(tmp_path, changed, facts)
    (model,), _ = order_for_import(map(inspect_file, (MODEL, state.path)))
    with pytest.raises(ImportFileError, match=state.path.name):
        check_optimizer(model)


def test_shard_with_non_finite_targets_is_rejected(tmp_path):
    header, (game, *_) = read_shard(SHARD)
    rows = [dataclasses.replace(row, root_value=row.root_value * torch.nan) for row in game.rows]
    bad = write_shard(tmp_path, replace(header, games=1), [dataclasses.replace(game, rows=rows)])
    with pytest.raises(ImportFileError, match="not finite"):
        inspect_file(bad.path)


def test_decompression_bomb_is_not_unpacked(tmp_path):
    (tmp_path / "bomb").write_bytes(seal("shard", VERSION, bytes(40 << 20)))
    with pytest.raises(ImportFileError, match="decompresses to more"):
        inspect_file(tmp_path / "bomb")
