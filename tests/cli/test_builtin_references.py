"""`builtin` as a model reference, on a machine without a node."""

import json
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

import ringrift as package
from ringrift.base.text import read_input_lines
from ringrift.builtin import get_model_path, ladder
from ringrift.cli.shared.target import Target, open_registry
from ringrift.engine.config import CONFIGS
from ringrift.registry.errors import ModelReferenceError
from ringrift.registry.references import is_model_reference
from ringrift.registry.registry import ModelRegistry
from ringrift.serve.follower import ModelFollower
from ringrift.train.base.model_export import inspect_model_file
from ringrift.tui.play.startup import resolve_models
from tests.support.cli import ringrift
from tests.support.registry import stopped_node


@pytest.fixture(autouse=True)
def empty_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def open_offline_registry() -> ModelRegistry:
    return ModelRegistry(lambda: pytest.fail("a node was contacted"))


def run_json(*arguments: str) -> dict:
    done = ringrift(*arguments, "--json", "--data", "no-node")
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


@pytest.mark.parametrize("config", [config.name for config in CONFIGS])
def test_every_configuration_resolves_without_a_node(config):
    registry = open_offline_registry()
    model = registry.resolve(f"{config}:builtin")
    assert (model.config, model.path, model.is_builtin) == (config, get_model_path(config), True)
    assert registry.resolve("Builtin", config) == model
    assert registry.resolve(Path(model.path)).sha256 == model.sha256


def test_default_configuration_and_contradictions():
    registry = open_offline_registry()
    assert is_model_reference("builtin")
    assert registry.resolve("builtin").config == "hex8_2p"
    for text, config in (("hex8_3p:builtin", "hex8_2p"), ("hex9_2p:builtin", None)):
        with pytest.raises(ModelReferenceError):
            registry.resolve(text, config)


def test_show_reports_the_recorded_training():
    shown = run_json("models", "show", "square8_3p:builtin")
    stages = inspect_model_file(get_model_path("square8_3p")).training
    assert stages[-1].config == shown["config"] == "square8_3p"
    assert [stage["seed"] for stage in shown["training"]] == [stage.seed for stage in stages]
    text = ringrift("models", "show", "square8_3p:builtin").stdout
    assert all(stage.parent[:12] in text and f"{stage.games:,}" in text for stage in stages)


def test_export_copies_the_file_and_does_not_overwrite():
    exported = run_json("models", "export", "builtin", "--config", "hex8_4p")
    assert Path(exported["path"]).name == "hex8_4p-builtin.safetensors"
    assert Path(exported["path"]).read_bytes() == get_model_path("hex8_4p").read_bytes()
    assert ringrift("models", "export", "hex8_4p:builtin").returncode == 2


@pytest.mark.extended
def test_import_accepts_the_reference():
    result = run_json("import", "--dry-run", "builtin", "square8_2p:builtin")
    assert (result["files"], result["errors"]) == (2, [])


def test_cluster_lookup_explains_how_to_import_it():
    with stopped_node() as data:
        done = ringrift("games", "list", "--model", "builtin", "--data", data)
    assert done.returncode == 2
    assert "ringrift import hex8_2p:builtin" in done.stderr


@pytest.mark.parametrize(
    ("references", "seats", "config"),
    [
        (["builtin"], 3, "hex8_3p"),
        (["builtin", "square8_2p:builtin"], 2, "square8_2p"),
        (["builtin", str(get_model_path("square8_4p"))], 4, "square8_4p"),
    ],
)
def test_play_takes_the_configuration_from_the_other_seats(references, seats, config):
    models = resolve_models(references, None, seats, open_registry(Target(data=Path("no-node"))))
    assert {model.config for model in models.values()} == {config}


@pytest.mark.extended
def test_play_runs_a_game(instead):
    instead(read_input_lines, lambda file: iter(()))
    done = ringrift("play", "--seats", "builtin,random", "--simulations", "1", "--seed", "1")
    assert done.returncode == 0, done.stderr
    assert "Seat 1 (builtin) won" in done.stdout


@pytest.mark.extended
def test_level_selects_the_builtin_opponent_and_steps_through_the_levels(instead):
    instead(read_input_lines, lambda file: iter((">", "r")))
    done = ringrift("play", "--level", "2", "--config", "square8_3p")
    assert done.returncode == 0, done.stderr
    assert "level 3 of 10" in done.stdout


@pytest.mark.parametrize("other", [("--simulations", "4"), ("--seats", "human,heuristic")])
def test_level_needs_a_model_and_no_other_budget(other):
    done = ringrift("play", "--level", "2", *other)
    assert done.returncode == 2
    assert "--level" in done.stderr


@pytest.mark.extended
def test_python_api_and_server_load_it_without_a_node():
    model = package.load_model("builtin", data="no-node")
    game = model.new_game()
    assert model.best_move(game, simulations=2) in game.legal()
    follower, loaded = ModelFollower(open_offline_registry(), ["builtin"], None), []
    follower.load_all(loaded.append)
    follower.refresh(loaded.append)
    assert [each.config for each in loaded] == [config.name for config in CONFIGS]
    assert model.sha256 in [each.sha256 for each in loaded]


@pytest.mark.extended
def test_wheel_includes_the_models_and_the_anchors(tmp_path):
    root = Path(package.__file__).parents[1]
    build = [sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", tmp_path]
    subprocess.run(build, cwd=root, check=True, capture_output=True)
    (wheel,) = tmp_path.glob("*.whl")
    with zipfile.ZipFile(wheel) as archive:
        packaged = {root / name for name in archive.namelist()}
    models = {get_model_path(config.name) for config in CONFIGS}
    assert {*models, ladder.MODEL_PATH, ladder.CALIBRATION_PATH} <= packaged
