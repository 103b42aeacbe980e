"""A run takes its settings from the profile, variables and assignments, or names the problem."""

from pathlib import Path

import pytest

from ringrift.base.errors import UserError
from ringrift.ops.learn.directory import RunDirectory
from ringrift.ops.learn.prepare import prepare_run
from ringrift.ops.learn.settings import list_ignored_settings
from ringrift.ops.learn.start_model import StartModel
from tests.support.learn import make_request

START = StartModel("hex8_2p", "1" * 64, "a model", None, 1000, None)


def prepare(path: Path, **changes):
    return prepare_run(RunDirectory(path / "run"), make_request(**changes))


def test_settings_come_from_every_source_and_survive_a_resume(tmp_path: Path) -> None:
    profile = tmp_path / "mine.toml"
    profile.write_text("[pipeline]\nbatch_size = 32\nfull_simulations = 20\n")
    _, settings = prepare(
        tmp_path,
        profile=str(profile),
        env={"RINGRIFT_PIPELINE_FULL_SIMULATIONS": "6"},
        assignments={"pipeline.network": "scout64"},
    )
    pipeline = settings.pipeline
    assert (pipeline.batch_size, pipeline.full_simulations, pipeline.network) == (32, 6, "scout64")
    record, resumed = prepare(tmp_path, config=None, seed=None)
    assert (record.seed, resumed.pipeline) == (1, pipeline)


def test_starting_model_replaces_the_profiles_models_and_configurations(tmp_path: Path) -> None:
    pipeline = prepare(tmp_path, config=None, profile="cpu", start=START)[1].pipeline
    assert (pipeline.configs, pipeline.initial_configs) == (("hex8_2p",), "default")
    assert pipeline.initial_models == "random"


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"config": "square8_2p"}, "trains hex8_2p"),
        ({"seed": 2}, "has the seed 1"),
        ({"start": START}, "started without --from"),
        ({"assignments": {"pipeline.learning_rate": "0"}}, "learning_rate=0.003, not .*=0.0"),
        ({"env": {"RINGRIFT_PIPELINE_BATCH_SIZE": "8"}}, "batch_size=128, not .*=8"),
    ],
)
def test_resuming_with_other_options_is_rejected(tmp_path: Path, changes, expected: str) -> None:
    prepare(tmp_path)
    with pytest.raises(UserError, match=expected):
        prepare(tmp_path, **changes)


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"assignments": {"http.port": "1"}}, "would have no effect"),
        ({"assignments": {"pipeline.configs": "hex8_3p"}}, "Use --config"),
        ({"assignments": {"worker.kinds": "selfplay"}}, "needs selfplay and training"),
        ({"assignments": {"pipeline.warm_start": "heuristic-2"}, "start": START}, "warm_start"),
        ({"profile": "cpu", "config": None}, "Choose one with --config"),
        ({"env": {"RINGRIFT_PIPELINE_FULL_SIMULATION": "6"}}, "did you mean"),
    ],
)
def test_setting_without_effect_is_rejected(tmp_path: Path, changes, expected: str) -> None:
    with pytest.raises(UserError, match=expected):
        prepare(tmp_path, **changes)
    assert not (tmp_path / "run").exists()


def test_ignored_variables_are_named_and_secrets_are_not_saved(tmp_path: Path) -> None:
    env = {"RINGRIFT_ALERTS_WEBHOOK_URL": "https://example.org/secret", "RINGRIFT_NONSENSE": "1"}
    warnings = " ".join(list_ignored_settings(prepare(tmp_path, env=env)[1], env))
    assert "alerts.webhook_url" in warnings and "RINGRIFT_NONSENSE" in warnings
    assert "secret" not in warnings + RunDirectory(tmp_path / "run").profile.read_text()


def test_directory_of_another_node_is_rejected(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("ringrift.ops.learn.directory.read_identity", lambda paths: object())
    with pytest.raises(UserError, match="--from champion"):
        prepare(tmp_path)
