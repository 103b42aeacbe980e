"""The built-in models' training records, and the tool that adds a node's run to them."""

from types import SimpleNamespace

import pytest

from ringrift.builtin import DIRECTORY, get_model_path, ladder
from ringrift.builtin.history import count_builtin_games
from ringrift.engine.config import CONFIGS
from ringrift.train.base.model_export import inspect_model_file
from tests.support.registry import stopped_node
from tools.builtin_models import export_model, main


@pytest.mark.parametrize("config", [config.name for config in CONFIGS])
def test_packaged_model_records_its_descent_from_the_anchor(config):
    records = inspect_model_file(get_model_path(config)).training
    assert records[-1].config == config
    assert records[-1].games > 0 and records[-1].samples > 0
    ancestors = [ladder.MODEL_SHA256, *(record.result for record in records[:-1])]
    assert [record.parent for record in records] == ancestors
    games = sum(record.games for record in records if record.config == config)
    assert count_builtin_games(inspect_model_file(get_model_path(config)).sha256) == games


def test_packaged_models_take_less_than_5_mb():
    assert sum(path.stat().st_size for path in DIRECTORY.rglob("*.safetensors")) < 5_000_000


def describe_model(sha256, parent, generation):
    return SimpleNamespace(
        sha256=sha256,
        parent=parent,
        config="hex8_2p",
        generation=generation,
        games_seen=100 * generation,
        transferred_from=None,
        training=parent and SimpleNamespace(rows_drawn=1000, seconds=2.0),
    )


def test_export_adds_only_the_models_own_lineage_to_the_records(tmp_path):
    packaged = inspect_model_file(get_model_path("hex8_2p"))
    paths = {packaged.sha256: packaged.path, ladder.MODEL_SHA256: ladder.MODEL_PATH}
    models = [
        describe_model(packaged.sha256, None, 1),
        describe_model("abandoned", packaged.sha256, 2),
        describe_model("parent", packaged.sha256, 3),
        describe_model(ladder.MODEL_SHA256, "parent", 4),
    ]
    registry = SimpleNamespace(
        list_models=lambda: SimpleNamespace(models=models),
        resolve=lambda sha256: SimpleNamespace(path=paths[sha256]),
    )
    unchanged = export_model(registry, models[0], 90, tmp_path)
    assert inspect_model_file(unchanged).sha256 == packaged.sha256
    *earlier, stage = inspect_model_file(export_model(registry, models[-1], 90, tmp_path)).training
    assert tuple(earlier) == packaged.training
    assert (stage.games, stage.samples, stage.cpu_seconds) == (400, 2000, 60)


def test_champion_from_random_weights_is_refused(tmp_path, capsys):
    with stopped_node() as data:
        assert main(["--data", str(data), "--out", str(tmp_path), "--cpu-seconds", "1"]) == 2
    assert "initial_models" in capsys.readouterr().err
    assert not list(tmp_path.glob("*.safetensors"))
