"""The manual's shell examples parse, and its Python examples run."""

import re
import runpy
import shlex
import shutil
import socket
import subprocess
import tempfile
import tomllib
from collections.abc import Iterator
from contextlib import chdir
from itertools import takewhile
from pathlib import Path

import msgspec
import pytest

from ringrift import Config, WeightsInfo, initial_network, load_model, read_shard, save_weights
from ringrift.base.caches import cache_directory
from ringrift.cli.main import build_parser
from ringrift.train.data.game_export import write_arrays
from ringrift.wire.actions import ActionRequest
from ringrift.wire.files import ShardView
from tests.support.manual import PAGES, ROOT, find_code_blocks, format_page_id

PARSER = build_parser()
COMMAND_PREFIX = re.compile(r"[|&;(]+|\w+=.*|sudo|exec|do|then|if|until")
COMMAND_END = re.compile(r"[|&;()<>]+")


def collect_examples(*languages: str) -> list[object]:
    return [
        pytest.param(code, id=f"{format_page_id(page)}-{number}")
        for page in PAGES
        for number, code in enumerate(find_code_blocks(page, *languages), 1)
    ]


PYTHON_EXAMPLES = collect_examples("python", "py")
(TRAINING_EXAMPLE,) = (it for it in PYTHON_EXAMPLES if "torch.onnx" in it.values[0])
(RUNTIME_EXAMPLE,) = (it for it in PYTHON_EXAMPLES if "onnxruntime" in it.values[0])
SPECIAL_EXAMPLES = (TRAINING_EXAMPLE, RUNTIME_EXAMPLE)


def find_invocations(script: str) -> Iterator[list[str]]:
    """Yield the arguments of each ringrift command in a shell script."""
    for line in re.findall(r".*ringrift .*", script.replace("\\\n", " ")):
        lexer = shlex.shlex(line.replace(" 2>", " >"), posix=True, punctuation_chars=True)
        lexer.whitespace_split = True
        words = list(lexer)
        for index, word in enumerate(words):
            is_command = index == 0 or COMMAND_PREFIX.fullmatch(words[index - 1])
            if is_command and (word == "ringrift" or word.endswith("bin/ringrift")):
                rest = words[index + 1 :]
                yield list(takewhile(lambda argument: not COMMAND_END.fullmatch(argument), rest))


def check_script(script: str) -> None:
    """Check shell syntax, ringrift arguments and action bodies without running anything."""
    subprocess.run(["bash", "-n"], input=script.encode(), check=True)
    for arguments in find_invocations(script):
        PARSER.parse_args(arguments, exit_on_error=False, print_error=False)
    for body in re.findall(r"""'({"action".*})'""", script):
        msgspec.json.decode(body, type=ActionRequest)


def test_invocations_are_found_in_compound_commands():
    script = "cd ringrift && A=1 .venv/bin/ringrift status \\\n --json | jq  # ringrift up\n"
    assert list(find_invocations(script)) == [["status", "--json"]]


@pytest.mark.extended
@pytest.mark.parametrize("page", PAGES, ids=format_page_id)
def test_shell_examples_parse(page):
    transcripts = "".join(find_code_blocks(page, "console")).replace("\\\n", " ")
    prompts = re.findall(r"^\$ (.*)", transcripts, re.MULTILINE)
    check_script("\n".join([*find_code_blocks(page, "sh", "bash", "shell"), *prompts]))


@pytest.mark.parametrize("code", collect_examples("toml"))
def test_toml_example_parses(code):
    tomllib.loads(code)


@pytest.fixture
def home(node, monkeypatch) -> Iterator[Path]:
    """Enter a temporary home directory that has a default node, games and a model."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(cache_directory()))
    # Examples must not reach a developer's own node or another machine over TCP.
    for name in ("create_connection", "getaddrinfo"):
        monkeypatch.setattr(socket, name, lambda *_, **__: pytest.fail("Use the Unix socket"))
    with tempfile.TemporaryDirectory(prefix="rr-") as directory, chdir(directory):
        home = Path(directory)
        monkeypatch.setenv("HOME", directory)
        data = home / ".local/share/ringrift/laptop"
        data.parent.mkdir(parents=True)
        data.symlink_to(node.data)
        (home / "games").mkdir()
        shutil.copy(ROOT / "tests/train/data/version-2-hex8_2p.shard", home / "games")
        network = initial_network(Config.parse("hex8_2p"), seed=1)
        info = WeightsInfo(
            config="hex8_2p", architecture=network.architecture, parent=None, run_id=""
        )
        save_weights(home, network, info).path.rename("champion.safetensors")
        yield home


@pytest.mark.extended
@pytest.mark.filterwarnings("ignore:.*multi-threaded:DeprecationWarning")  # A process pool forks.
@pytest.mark.parametrize("code", [it for it in PYTHON_EXAMPLES if it not in SPECIAL_EXAMPLES])
def test_python_example_runs(code, home, capsys):
    """A comment after a `print` call is its expected output."""
    script = home / "example.py"
    script.write_text(code)
    runpy.run_path(str(script), run_name="__main__")
    output = capsys.readouterr().out.splitlines()
    for expected in re.findall(r"print\(.*\)  # (.*)", code):
        assert expected in output


@pytest.mark.extended
@pytest.mark.filterwarnings(
    "ignore::FutureWarning", "ignore::DeprecationWarning"
)  # The exporter's.
def test_own_network_is_trained_exported_and_played(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    header, games = read_shard(ROOT / "tests/train/data/version-2-hex8_2p.shard")
    shard = ShardView("", 0, header.config, "", 0, 0, None, "node", None, 0.0)
    with Path("games.npz").open("wb") as file:
        write_arrays(file, [(shard, header, it) for it in games], Config("hex8", 2), tmp_path)
    exec(TRAINING_EXAMPLE.values[0], {})
    model = load_model(Path("mine.onnx").rename("model.onnx"))
    assert model.best_move(model.new_game(), simulations=4) in model.new_game().legal()
    exec(RUNTIME_EXAMPLE.values[0], {})
