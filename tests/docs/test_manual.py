"""The manual's links, anchors and file names are valid."""

import re
from functools import cache
from pathlib import Path

import pytest

from tests.support.manual import CODE_BLOCK, DOCS, PACKAGE, PAGES, ROOT, format_page_id, read_source


def find_links(page: Path) -> list[tuple[Path, str]]:
    """Return the target and anchor of each link within the repository."""
    prose = re.sub(r"`[^`\n]*`", "", CODE_BLOCK.sub("", page.read_text()))
    return [
        ((page.parent / target).resolve() if target else page, anchor)
        for target, anchor in re.findall(r"\]\(([^)#]*)#?([^)]*)\)", prose)
        if "://" not in target
    ]


@cache
def find_anchors(page: Path) -> set[str]:
    """Return the anchors that GitHub generates for a page's headings."""
    headings = re.findall(r"^#+ (.*)$", CODE_BLOCK.sub("", page.read_text()), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def is_broken(target: Path, anchor: str) -> bool:
    return not target.exists() or (anchor != "" and anchor not in find_anchors(target))


@pytest.mark.parametrize("page", [*PAGES, ROOT / "CHANGELOG.md"], ids=format_page_id)
def test_links_resolve(page):
    assert [link for link in find_links(page) if is_broken(*link)] == []


@pytest.mark.parametrize("page", PAGES, ids=format_page_id)
def test_files_mentioned_in_docs_exist(page):
    top_level = "benchmarks|docs|profiles|tests|tools"
    packages = "ringrift|cli|doctor|engine|learn|node|train|tui|wire"
    pattern = rf"(?:`|python3? |pytest )((?:{top_level}|{packages})/[\w./*-]*)"
    names = set(re.findall(pattern, page.read_text()))
    assert {name for name in names if not [*ROOT.glob(name), *PACKAGE.glob(name)]} == set()


@pytest.mark.extended
@pytest.mark.parametrize("directory", ["benchmarks", "ringrift", "tests", "tools"])
def test_pages_named_in_source_exist(directory):
    links = re.findall(r"(?<![\w/])(docs/[\w/-]+\.md)#?([\w-]*)", read_source(ROOT / directory))
    assert {(page, anchor) for page, anchor in links if is_broken(ROOT / page, anchor)} == set()


def test_pages_named_in_deployment_files_exist():
    files = [path for name in ("deploy", "profiles") for path in (ROOT / name).rglob("*")]
    text = "\n".join(path.read_text() for path in files if path.is_file())
    pages = set(re.findall(r"docs/[\w/-]+\.md", text))
    assert pages and {page for page in pages if not (ROOT / page).exists()} == set()


def test_every_page_is_in_a_table_of_contents():
    indexes = [page for page in PAGES if page.name in ("README.md", "index.md")]
    linked = {target for page in indexes for target, _ in find_links(page)}
    assert set(DOCS) - linked - set(indexes) == set()
