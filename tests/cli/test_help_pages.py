"""Every help page names its arguments, has an example, and hides the parser's internals."""

import re
from collections.abc import Iterator
from itertools import pairwise

import pytest

from ringrift.cli.main import build_parser
from ringrift.cli.shared.help_pages import list_subcommands
from tests.support.cli import ringrift

INTERNALS = r"--empty-|\[ARGS|\b(STR|INT|FLOAT|CHOICE)\b|\[default: (False|None)\]"


def list_commands(app, words: tuple[str, ...] = ()) -> Iterator[tuple[str, ...]]:
    for name in list_subcommands(app):
        yield (*words, name)
        yield from list_commands(app[name], (*words, name))


@pytest.mark.extended
def test_every_page_has_an_example_and_no_internals(monkeypatch) -> None:
    monkeypatch.setenv("COLUMNS", "400")
    for words in list_commands(build_parser()):
        page = ringrift(*words, "--help").stdout
        assert f"Example: ringrift {' '.join(words)}" in page, words
        assert not re.search(INTERNALS, page), (words, re.search(INTERNALS, page))


def test_usage_names_the_arguments() -> None:
    usage = ringrift("models", "export", "--help").stdout.splitlines()[0]
    assert usage.rstrip() == "Usage: ringrift models export [MODEL] [OUT] [OPTIONS]"


def test_paragraphs_fill_the_terminal() -> None:
    lines = ringrift("drain", "--help").stdout.split("\n\n")[2].splitlines()
    assert len(lines) > 1
    for line, following in pairwise(lines):
        assert len(f"{line.rstrip()} {following.split()[0]}") > 100
