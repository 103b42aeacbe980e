"""Golden tests of the Raft core: each scenario script must reproduce its recorded trace.

Run `retrace.py` to regenerate the traces.
"""

from difflib import unified_diff
from pathlib import Path

import pytest

from tests.support.sim.script import ScriptError, retrace

SCRIPTS = sorted((Path(__file__).parent / "scripts").glob("*.txt"))


@pytest.mark.extended
@pytest.mark.parametrize("path", SCRIPTS, ids=[path.stem for path in SCRIPTS])
def test_script_matches_recorded_trace(path: Path) -> None:
    expected = path.read_text()
    actual = retrace(expected)
    lines = unified_diff(
        expected.splitlines(), actual.splitlines(), "expected", "actual", lineterm=""
    )
    assert expected == actual, "\n".join(lines)


def test_every_script_starts_with_a_description() -> None:
    assert len(SCRIPTS) >= 28
    assert [path.stem for path in SCRIPTS if not path.read_text().startswith("# ")] == []


def test_trace_is_deterministic() -> None:
    text = "> nodes a b c seed=7\n> run 3s\n> show\n"
    assert retrace(text) == retrace(text)
    assert retrace(text) != retrace(text.replace("seed=7", "seed=8"))


@pytest.mark.parametrize("command", ["dance a", "deliver ab", "nodes a timing=slow", "crash x"])
def test_invalid_command_is_rejected(command: str) -> None:
    with pytest.raises(ScriptError) as caught:
        retrace(f"> nodes a b\n> {command}\n")
    assert command in str(caught.value)
