"""Settings on a command line are applied, or rejected with their cause."""

import pytest

from ringrift.base.errors import UserError
from ringrift.settings.assignments import parse_assignments
from ringrift.settings.differences import format_assignments, list_differences
from ringrift.settings.profile import load_settings


def load(*texts: str, env: dict[str, str] | None = None):
    return load_settings("laptop", env or {}, parse_assignments(texts))


def test_assignment_overrides_a_variable() -> None:
    env = {"RINGRIFT_PIPELINE_BATCH_SIZE": "32", "RINGRIFT_PIPELINE_MAX_REUSE": "2"}
    pipeline = load("Pipeline.Batch_Size=64", env=env).pipeline
    assert (pipeline.batch_size, pipeline.max_reuse) == (64, 2.0)


def test_formatted_differences_load_the_same_settings() -> None:
    settings = load(
        "pipeline.max_new_samples=9000",
        "pipeline.network=scout64",
        "pipeline.transfer=false",
        "worker.kinds=selfplay,training",
    )
    assert load(*format_assignments(list_differences(settings)).split()) == settings


@pytest.mark.parametrize(
    ("texts", "expected"),
    [
        (["learning_rate=0.1"], "did you mean pipeline.learning_rate"),
        (["pipeline.batch_size"], "expected section.field=value"),
        (["pipeline.priorities=hex8_2p=2", "pipeline.priorities=square8_2p=3"], "is set twice"),
        (["pipeline.window_start_samples=250.000"], "has a separator"),
        (["pipeline.window_start_samples=250,000"], "has a separator"),
        (["pipeline.learning_rate=0,002"], "has a comma"),
        (["pipeline.evaluation_share=5%"], "is a percentage"),
        (["pipeline.batch_size=0"], r"command line: \[pipeline\] batch_size"),
    ],
)
def test_invalid_assignment_names_its_cause(texts: list[str], expected: str) -> None:
    with pytest.raises(UserError, match=expected):
        load(*texts)


def test_variable_with_a_thousands_point_is_rejected() -> None:
    with pytest.raises(UserError, match="has a separator"):
        load(env={"RINGRIFT_PIPELINE_WINDOW_START_SAMPLES": "250.000"})
