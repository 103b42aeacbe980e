"""Every parameter that can name a file is declared as a path, and is expanded and checked."""

import json
import re
from pathlib import Path

import pytest
from cyclopts.completion._base import (
    CompletionAction,
    extract_completion_data,
    get_completion_action,
)

from ringrift.cli.main import build_parser
from ringrift.cli.shared.paths import includes_type
from tests.support.cli import ringrift

PATH_WORDS = re.compile(
    r"\b(files?|paths?|directory|directories|folder|wheel|profile)\b|\.toml|for --model",
    re.IGNORECASE,
)
NOT_PATHS = {
    ("import", "--from"),  # a label, which defaults to a file's name
    ("backup verify", "--snapshot"),  # a name within the backup
    ("restore", "--snapshot"),
    # These override a profile.
    *((command, name) for command in ("learn", "experiment") for name in ("--config", "--set")),
}


@pytest.mark.extended
def test_every_path_like_parameter_completes_paths() -> None:
    path_like = {}
    for command, data in extract_completion_data(build_parser()).items():
        for argument in data.arguments:
            is_text = includes_type(argument.hint, str) or includes_type(argument.hint, Path)
            words = f"{argument.name} {argument.parameter.help}"
            if is_text and PATH_WORDS.search(words):
                path_like[" ".join(command), argument.name] = get_completion_action(argument.hint)
    assert ("serve", "MODELS") in path_like
    assert {key for key, does in path_like.items() if does != CompletionAction.FILES} == NOT_PATHS


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    (tmp_path / "cwd").mkdir()
    monkeypatch.chdir(tmp_path / "cwd")
    monkeypatch.setenv("HOME", str(tmp_path))
    return tmp_path


def test_home_is_expanded_in_arguments_and_options(home: Path) -> None:
    assert ringrift("profile", "new", "~/base.toml").returncode == 0
    done = ringrift("profile", "new", "own.toml", "--extends=~/base.toml", "--json")
    assert json.loads(done.stdout)["extends"] == str(home / "base.toml")
    (home / "node.env").write_text("export A=1")
    options = ("--env-file=~/node.env", "--manager=systemd", "--data=/srv/ringrift")
    done = ringrift("service", "print", *options)
    assert done.returncode == 2 and f"{home}/node.env:1:" in done.stderr


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        (("results", "verify", "--folder", ""), "path is empty"),
        (("import", "a.jsonl", ""), "path is empty"),
        (("debug", "--output=~no-such-user/a"), "unknown home directory"),
    ],
)
def test_unusable_path_is_rejected(home: Path, arguments: tuple[str, ...], expected: str) -> None:
    done = ringrift(*arguments)
    assert done.returncode == 2 and expected in done.stderr
    assert not list(Path().iterdir())
