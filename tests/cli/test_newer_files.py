"""A file from a newer version of ringrift asks for an upgrade, and a damaged one does not."""

import json
from collections.abc import Callable
from pathlib import Path

import pytest
import safetensors.numpy
import torch

from ringrift import Config, EngineError, Game, RecordError, load_weights, read_shard
from ringrift.builtin import get_model_path
from ringrift.engine import trace
from ringrift.settings.directory import NodePaths, PathError, read_identity
from ringrift.stats.results import ResultsError, read_raw, read_summary
from ringrift.train.base.artifacts import seal
from ringrift.train.training.validation import ModelCheckError, check_optimizer_state
from tests.support.cli import ringrift

UPGRADE = r"needs a newer version of ringrift \(.+\)\. Upgrade ringrift"
MODEL = get_model_path("hex8_2p")


def write_model(path: Path, edit: Callable[[dict], object]) -> Path:
    with safetensors.safe_open(MODEL, "numpy") as file:
        metadata = json.loads(file.metadata()["ringrift"])
    edit(metadata)
    tensors = safetensors.numpy.load_file(MODEL)
    safetensors.numpy.save_file(tensors, path, {"ringrift": json.dumps(metadata)})
    return path


@pytest.mark.parametrize(
    ("edit", "is_newer"),
    [
        (lambda it: it["architecture"].update(later_option=1), True),
        (lambda it: it.update(encoding=99), True),
        (lambda it: it.update(encoding=1), False),
        (lambda it: it["architecture"].pop("blocks"), False),
    ],
)
def test_model(edit, is_newer, tmp_path):
    path = write_model(tmp_path / "model.safetensors", edit)
    result = ringrift("play", "--seats", f"{path},human")
    assert result.returncode == 2
    assert ("Upgrade ringrift" in result.stderr) == is_newer


def test_optimizer_state():
    _, network = load_weights(MODEL, "hex8_2p")
    with pytest.raises(ModelCheckError, match=UPGRADE):
        check_optimizer_state({"momentum/policy.bias": torch.zeros(1)}, network, Config("hex8", 2))


@pytest.mark.parametrize(("version", "message"), [(99, UPGRADE), (1, "no longer supported")])
def test_shard(version, message, tmp_path):
    (tmp_path / "shard").write_bytes(seal("shard", version, b""))
    with pytest.raises(RecordError, match=message):
        read_shard(tmp_path / "shard")


def test_saved_game(tmp_path):
    start = trace.Start(Game.new("hex8_2p").state)
    record = trace.build_record(start, [], seats=("human", "human"), seed=1, resigned=None)
    record["init"] = start.state.replace("RR1", "RR2") + "|later=1"
    record["steps"] = [{"m": "later_move"}]
    trace.save_record(tmp_path / "game.jsonl", record)
    with pytest.raises(EngineError, match=UPGRADE):
        trace.load(tmp_path / "game.jsonl")


@pytest.mark.parametrize(
    ("read", "content"),
    [(read_raw, {"version": 3}), (read_raw, {"later": 1}), (read_summary, {"later": 1})],
)
def test_results(read, content, tmp_path):
    (tmp_path / "results").write_text(json.dumps(content))
    with pytest.raises(ResultsError, match=UPGRADE):
        read(tmp_path / "results")


def test_node_identity(tmp_path):
    paths = NodePaths(tmp_path)
    paths.identity.write_text('{"later": 1}')
    with pytest.raises(PathError, match=UPGRADE):
        read_identity(paths)
