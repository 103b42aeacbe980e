"""The pages under docs/ and the README against the program that they describe."""

import re
import shlex
from pathlib import Path

import pytest
from cli_reference import BEGIN, PAGE, reference

from ringrift.cli.main import build_parser

ROOT = Path(__file__).parents[2]
PACKAGE = ROOT / "ringrift"
DOCS = sorted((ROOT / "docs").glob("*.md"))
PAGES = (ROOT / "README.md", ROOT / "CONTRIBUTING.md", *DOCS)


def commands(page: Path) -> list[str]:
    """The lines of a page's shell examples that run ringrift."""
    blocks = re.findall(r"^```sh\n(.*?)^```", page.read_text(), re.DOTALL | re.MULTILINE)
    lines = "".join(blocks).splitlines()
    return [line.partition("  #")[0].strip() for line in lines if line.startswith("ringrift ")]


def verb(line: str) -> str:
    """The verb that a command line names."""
    chain, _, _ = build_parser().parse_commands(shlex.split(line)[1:])
    return " ".join(chain)


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_every_example_is_a_command_that_the_program_takes(page):
    for line in commands(page):
        build_parser().parse_args(shlex.split(line)[1:], exit_on_error=False, print_error=False)


def test_the_reference_is_what_the_program_says():
    _, _, written = PAGE.read_text().partition(BEGIN)
    assert written == reference(), "write it anew: python tests/cli/cli_reference.py"


def test_every_verb_has_an_example():
    verbs = set(re.findall(r"^### `ringrift (.*)`$", reference(), re.MULTILINE))
    assert verbs == {verb(line) for line in commands(PAGE)}


def anchors(page: Path) -> set[str]:
    """The names of a page's headings in links, as GitHub makes them."""
    headings = re.findall(r"^#+ (.*)$", page.read_text(), re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", it.lower()).replace(" ", "-") for it in headings}


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_links_lead_somewhere(page):
    for target, anchor in re.findall(r"\]\(([^)#]*)#?([^)]*)\)", page.read_text()):
        if "://" not in target:
            found = page.parent / target if target else page
            assert found.exists(), f"{page.name} links to {target}"
            assert not anchor or anchor in anchors(found), f"{page.name} links to #{anchor}"


def sources(page: Path) -> set[str]:
    """The files and folders of this repository that a page names in backquotes."""
    roots = "benchmarks|docs|profiles|tests|ringrift|cli|doctor|engine|learn|node|train|tui|wire"
    return set(re.findall(rf"`(?:python )?((?:{roots})/[\w./-]*|client\.py)", page.read_text()))


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_files_that_a_page_names_exist(page):
    missing = {it for it in sources(page) if not ((ROOT / it).exists() or (PACKAGE / it).exists())}
    assert not missing


def test_the_readme_leads_to_every_page():
    linked = set(re.findall(r"\]\(docs/([\w-]+\.md)", PAGES[0].read_text()))
    assert linked == {page.name for page in DOCS}
