"""Test listing, showing, validating and creating profiles."""

import json
from pathlib import Path

import pytest

from ringrift.settings.profile import list_builtin_profiles, load_settings
from tests.support.cli import ringrift


@pytest.mark.extended
def test_builtin_profiles_are_described_and_valid() -> None:
    listed = json.loads(ringrift("profile", "list", "--json").stdout)
    assert listed.keys() == list_builtin_profiles().keys() >= {"laptop", "h100", "voter"}
    for name, purpose in listed.items():
        assert purpose
        assert ringrift("profile", "check", name).returncode == 0


def test_show_reports_the_origin_of_each_setting(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RINGRIFT_WORKER_SLOTS", "3")
    shown = json.loads(ringrift("profile", "show", "h100", "--origin", "--json").stdout)
    assert shown["worker.slots"] == {"value": 3, "origin": "variable RINGRIFT_WORKER_SLOTS"}
    assert shown["http.port"]["origin"] is None
    assert "cuda.toml:" in shown["node.gpu"]["origin"]
    assert "cpu.toml:" in shown["node.disk_floor_bytes"]["origin"]
    lines = ringrift("profile", "show", "h100", "--origin").stdout.splitlines()
    assert any(line.startswith("http.port ") and line.endswith("8770  (default)") for line in lines)


def test_new_profile_inherits_from_its_parent(tmp_path: Path) -> None:
    path = tmp_path / "it's mine.toml"
    assert ringrift("profile", "new", path, "--extends", "ephemeral").returncode == 0
    assert load_settings(path, {}).node.ephemeral
    derived = tmp_path / "sub" / "heir.toml"
    derived.parent.mkdir()
    assert ringrift("profile", "new", derived, "--extends", path).returncode == 0
    assert load_settings(derived, {}).node.ephemeral
    again = ringrift("profile", "new", path)
    assert (again.returncode, again.stderr) == (
        2, f"{path} already exists; choose another name.\n",
    )  # fmt: skip
    assert ringrift("profile", "new", tmp_path / "mine").returncode == 2
    unknown = ringrift("profile", "new", tmp_path / "b.toml", "--extends", "h1000")
    assert unknown.returncode == 2
    assert "h1000" in unknown.stderr
    assert not (tmp_path / "b.toml").exists()


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ('extends = "own.toml"', "own.toml:1: extends: own extends itself"),
        ('extends = "../own/own.toml"', "own.toml:1: extends: own extends itself"),
        (
            'extends = "cpu"\n[peers]\nport = 8770',
            "own.toml:3: [peers] port: must differ",
        ),
        ("extends = 3", "own.toml:1: extends: must name a profile"),
        ('\nextends = "desktop"', "own.toml:2: extends: unknown profile 'desktop'"),
        ('extends = "cuda"\n[worker]\nslots = "x"', "own.toml:3: [worker] slots: "),
    ],
)
def test_profile_errors_include_the_line_number(tmp_path: Path, text: str, expected: str) -> None:
    path = tmp_path / "own" / "own.toml"
    path.parent.mkdir()
    path.write_text(text)
    done = ringrift("profile", "check", path)
    assert done.returncode == 2
    assert expected in done.stderr
