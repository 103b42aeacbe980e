"""Run the generated completion scripts in real shells."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.cli import ringrift

pytestmark = pytest.mark.extended

COMPLETE_IN_BASH = """
source "$1"; shift
COMP_WORDS=("$@") COMP_CWORD=$(($# - 1)) COMP_LINE="$*"; COMP_POINT=${#COMP_LINE}
$(complete -p ringrift | sed 's/.*-F \\([^ ]*\\).*/\\1/')
echo "${COMPREPLY[@]}"
"""
# Zsh completes only in its line editor, so type into a second shell on a pseudo-terminal.
COMPLETE_IN_ZSH = """
zmodload zsh/zpty
zpty shell zsh -fi
zpty -w shell "fpath+=$1; autoload -U compinit; compinit -uD"
zpty -w shell 'ringrift() { print "<$*>" $((6 * 7)) }'
zpty -w shell "ringrift $2"
zpty -r shell output '*> 42*'
print -r -- $output
"""
COMPLETE_IN_INTERACTIVE_BASH = """
source ../ringrift.bash
ringrift() { printf '<%s>' "$@"; echo; }
"""
PATH_CASES = {
    "import ol\t": "old games.db",
    "import ar\to\t": "archive/one.db",
    "serve be\t": "best.safetensors",
    "match --model be\t": "best.safetensors",
    "match --model=be\t": "--model=best.safetensors",
    "join --join-file jo\t": "join.token",
}
CASES = {
    "ringrift sta": {"status"},
    "ringrift work s": {"show"},
    "ringrift match --model b": {"builtin"},
    "ringrift status --a": {"--all"},
    "ringrift operator raft re": {"remove-peer"},
    "ringrift work list --state c": {"claimed", "completed", "cancelled"},
}


def save_script(shell: str, directory: Path) -> Path:
    if shutil.which(shell) is None:
        pytest.skip(f"{shell} is not installed")
    done = ringrift("completion", shell)
    assert (done.returncode, done.stderr) == (0, "")
    path = directory / f"ringrift.{shell}"
    path.write_text(done.stdout)
    return path


@pytest.fixture
def files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "files/archive").mkdir(parents=True)
    monkeypatch.chdir(tmp_path / "files")
    for name in ("old games.db", "archive/one.db", "best.safetensors", "join.token"):
        Path(name).touch()


def run(*arguments: str | Path) -> str:
    return subprocess.run(arguments, capture_output=True, text=True, check=True, timeout=120).stdout


def test_bash_completes_commands_options_and_choices(tmp_path: Path) -> None:
    script = save_script("bash", tmp_path)
    for line, expected in CASES.items():
        output = run("bash", "-c", COMPLETE_IN_BASH, "bash", script, *line.split())
        assert set(output.split()) == expected, line


@pytest.mark.usefixtures("files")
def test_bash_completes_paths(tmp_path: Path) -> None:
    save_script("bash", tmp_path)
    typed = COMPLETE_IN_INTERACTIVE_BASH + "".join(f"ringrift {line}\n" for line in PATH_CASES)
    done = subprocess.run(
        ["bash", "--norc", "-i"],
        input=typed,
        env={"PATH": os.environ["PATH"], "TERM": "dumb", "INPUTRC": os.devnull, "HISTFILE": ""},
        start_new_session=True,  # An interactive shell would take over pytest's terminal.
        capture_output=True,
        text=True,
        check=True,
        timeout=120,
    )
    assert re.findall(r"<([^<]*)>$", done.stdout, re.MULTILINE) == list(PATH_CASES.values())


@pytest.mark.usefixtures("files")
def test_fish_completes_commands_options_and_choices(tmp_path: Path) -> None:
    script = save_script("fish", tmp_path)
    (tmp_path / "empty").mkdir()  # Fish also offers file names.
    for line, expected in CASES.items():
        commands = f"source {script}; cd {tmp_path}/empty; complete -C '{line}'"
        output = run("fish", "--no-config", "-c", commands)
        assert {row.split("\t")[0] for row in output.splitlines()} == expected, line
    output = run("fish", "--no-config", "-c", f"source {script}; complete -C 'ringrift serve b'")
    assert {row.split("\t")[0] for row in output.splitlines()} == {"best.safetensors", "builtin"}


@pytest.mark.usefixtures("files")
def test_zsh_completes_on_the_first_tab(tmp_path: Path) -> None:
    save_script("zsh", tmp_path).rename(tmp_path / "_ringrift")
    output = run("zsh", "-fc", COMPLETE_IN_ZSH, "zsh", tmp_path, "work list --state cl\t")
    assert "<work list --state claimed>" in output
    for line in ("serve be\t", "match --model be\t", "match --model=be\t"):
        assert f"{PATH_CASES[line]}>" in run("zsh", "-fc", COMPLETE_IN_ZSH, "zsh", tmp_path, line)
