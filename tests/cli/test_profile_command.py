"""`ringrift profile`: what a machine of some kind is set to, and a file of one's own."""

import json
from pathlib import Path

import pytest
from in_process import ringrift

from ringrift.node.runtime.profile import list_builtin_profiles, load_settings


def test_every_profile_is_listed_with_what_it_is_for_and_can_be_used() -> None:
    listed = json.loads(ringrift("profile", "list", "--json").stdout)
    assert listed.keys() == list_builtin_profiles().keys() >= {"laptop", "h100", "voter"}
    for name, purpose in listed.items():
        assert purpose
        assert ringrift("profile", "check", name).returncode == 0


def test_a_setting_is_shown_with_the_place_that_decides_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RINGRIFT_WORKER_SLOTS", "3")
    shown = json.loads(ringrift("profile", "show", "h100", "--origin", "--json").stdout)
    assert shown["worker.slots"] == {"value": 3, "origin": "variable RINGRIFT_WORKER_SLOTS"}
    assert shown["http.port"]["origin"] is None
    assert "cuda.toml:" in shown["node.gpu"]["origin"]
    assert "cpu.toml:" in shown["discovery.mdns"]["origin"]
    lines = ringrift("profile", "show", "h100", "--origin").stdout.splitlines()
    assert any(line.startswith("http.port ") and line.endswith("8770  (default)") for line in lines)


def test_a_profile_of_ones_own_begins_like_another(tmp_path: Path) -> None:
    path = tmp_path / "it's mine.toml"
    assert ringrift("profile", "new", path, "--extends", "ephemeral").returncode == 0
    assert load_settings(path, {}).node.ephemeral
    heir = tmp_path / "sub" / "heir.toml"
    heir.parent.mkdir()
    assert ringrift("profile", "new", heir, "--extends", path).returncode == 0
    assert load_settings(heir, {}).node.ephemeral
    again = ringrift("profile", "new", path)
    assert (again.returncode, again.stderr) == (
        2, f"{path} is there already; give another name.\n",
    )  # fmt: skip
    assert ringrift("profile", "new", tmp_path / "mine").returncode == 2
    unknown = ringrift("profile", "new", tmp_path / "b.toml", "--extends", "h1000")
    assert unknown.returncode == 2
    assert "h1000" in unknown.stderr
    assert not (tmp_path / "b.toml").exists()


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ('extends = "own.toml"', "own.toml:1: extends: own extends itself"),
        ('extends = "../own/own.toml"', "own.toml:1: extends: own extends itself"),
        (
            'extends = "cpu"\n[peers]\nport = 8770',
            "own.toml:3: [peers] port: must differ",
        ),
        ("extends = 3", "own.toml:1: extends: must name a profile"),
        ('\nextends = "desktop"', "own.toml:2: extends: there is no profile 'desktop'"),
        ('extends = "cuda"\n[worker]\nslots = "x"', "own.toml:3: [worker] slots: "),
    ],
)
def test_what_is_wrong_with_a_profile_is_said_with_its_line(
    tmp_path: Path, text: str, words: str
) -> None:
    path = tmp_path / "own" / "own.toml"
    path.parent.mkdir()
    path.write_text(text)
    done = ringrift("profile", "check", path)
    assert done.returncode == 2
    assert words in done.stderr
