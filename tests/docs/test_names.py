"""Every command, option, setting and variable that the manual names exists.

test_examples.py parses whole shell examples. These tests cover the names in running text.
"""

import re
import tomllib
from collections.abc import Iterator
from functools import cache

import pytest
from cyclopts import App

from ringrift.cli.main import build_parser
from ringrift.doctor.catalog import CHECKS
from ringrift.settings.variables import PUBLIC, SETTINGS, variable_name
from tests.support.manual import CODE_BLOCK, PAGES, find_code_blocks, format_page_id

PARSER = build_parser()
SECTIONS = ("node", "worker", "gpu", "pipeline", "promotion", "http", "discovery", "peers")
SECTIONS += ("backup", "alerts")
FILE_SUFFIXES = {"env", "json", "jsonl", "key", "md", "pem", "py", "sock", "svg", "toml", "yml"}
OTHER_OPTIONS = {"--gpus", "--init", "--option", "--shm-size", "--stop-timeout"}
"""Docker's options, and a placeholder."""
OTHER_VARIABLES = {"RINGRIFT_AI_SERVICE_URL"}
"""The web game's."""
WORD = re.compile(r"[a-z][a-z-]*")
OPTION = re.compile(r"(?<![\w-])--[a-z][\w-]*")

PAGES_ABOUT_OTHER_PROGRAMS = {"benchmarks.md", "slurm.md"}
"""On these pages, an option without a command may belong to a script or to Slurm."""

for_each_page = pytest.mark.parametrize("page", PAGES, ids=format_page_id)


def list_subcommands(app: App) -> list[str]:
    return [name for name in app if not name.startswith("-")]


@cache
def list_options(*path: str) -> frozenset[str]:
    """Return the options of a command and of all its subcommands."""
    app = PARSER
    for name in path:
        app = app[name]
    options = {"--help", "--version"}
    if app.default_command is not None:
        options |= {name for each in app.assemble_argument_collection() for name in each.names}
    return frozenset(options.union(*(list_options(*path, name) for name in list_subcommands(app))))


def find_unknown_words(command: str) -> Iterator[str]:
    """Yield the subcommands, doctor checks and options in a command that do not exist."""
    app, path, words = PARSER, (), command.split()
    while words and list_subcommands(app) and WORD.fullmatch(words[0]):
        if words[0] not in list_subcommands(app):
            yield words[0]
            return
        app, path = app[words[0]], (*path, words.pop(0))
    if path == ("doctor",):
        yield from set(filter(WORD.fullmatch, words)) - {check.id for check in CHECKS}
    yield from set(OPTION.findall(command)) - list_options(*path)


def find_unknown_commands(text: str) -> set[str]:
    """Return the code spans that name a command or option that does not exist."""
    unknown: set[str] = set()
    for span in re.findall(r"`([^`]+)`", CODE_BLOCK.sub("", text)):
        first, _, rest = span.partition(" ")
        is_abbreviated = first in list_subcommands(PARSER) and (
            rest.startswith("--") or (rest and list_subcommands(PARSER[first]))
        )
        if first == "ringrift" or is_abbreviated:
            missing = set(find_unknown_words(span if is_abbreviated else rest))
        elif first.startswith("--"):
            missing = set(OPTION.findall(span)) - list_options() - OTHER_OPTIONS
        else:
            continue
        unknown |= {span} if missing else set()
    return unknown


def find_unknown_settings(text: str) -> set[str]:
    """Return the settings and variables that do not exist."""
    names = re.findall(rf"(?<![\w./-])({'|'.join(SECTIONS)})\.([a-z_0-9]+)\b(?!\.\w|\()", text)
    settings = {
        f"{section}.{field}"
        for section, field in names
        if field not in FILE_SUFFIXES and variable_name(section, field) not in SETTINGS
    }
    variables = set(re.findall(r"\bRINGRIFT_\w*[A-Z]\b", text))
    return settings | (variables - set(PUBLIC) - set(SETTINGS) - OTHER_VARIABLES)


def test_invented_names_are_found():
    wrong = {"ringrift stauts", "models sohw", "ringrift stop --all", "ringrift doctor gpus", "--x"}
    right = {"ringrift models show latest", "status --all", "ringrift circuits NODE", "--json"}
    assert find_unknown_commands(" ".join(f"`{span}`" for span in wrong | right)) == wrong
    text = "worker.slots worker.slot node.sock RINGRIFT_WORKER_SLOTS RINGRIFT_WORKER_SLOT"
    assert find_unknown_settings(text) == {"worker.slot", "RINGRIFT_WORKER_SLOT"}


@for_each_page
def test_commands_and_options_exist(page):
    unknown = find_unknown_commands(page.read_text())
    if page.name in PAGES_ABOUT_OTHER_PROGRAMS:
        unknown = {span for span in unknown if not span.startswith("--")}
    assert unknown == set()


@for_each_page
def test_settings_and_variables_exist(page):
    text = CODE_BLOCK.sub(lambda block: "" if block[1] == "python" else block[0], page.read_text())
    assert find_unknown_settings(text) == set()


@for_each_page
def test_settings_in_profile_examples_exist(page):
    examples = map(tomllib.loads, find_code_blocks(page, "toml"))
    tables = [
        (name, table) for each in examples for name, table in each.items() if name in SECTIONS
    ]
    names = [f"{name}.{key}" for name, table in tables if isinstance(table, dict) for key in table]
    assert find_unknown_settings(" ".join(names)) == set()
