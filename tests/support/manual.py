"""Find the manual's pages, their code blocks and the package's source code."""

import re
import shlex
from functools import cache
from pathlib import Path
from textwrap import dedent

from tests.support.paths import ROOT

PACKAGE = ROOT / "ringrift"
DOCS = sorted((ROOT / "docs").rglob("*.md"))
PAGES = [ROOT / "README.md", ROOT / "CONTRIBUTING.md", *DOCS]
CODE_BLOCK = re.compile(r"^ *```(\w*)[^\n]*\n(.*?)^ *```", re.DOTALL | re.MULTILINE)


def format_page_id(page: Path) -> str:
    return str(page.relative_to(ROOT))


def find_code_blocks(page: Path, *languages: str) -> list[str]:
    blocks = CODE_BLOCK.findall(page.read_text())
    return [dedent(code) for language, code in blocks if language in languages]


def read_reference(name: str) -> str:
    return (ROOT / "docs/reference" / name).read_text()


@cache
def read_source(directory: Path) -> str:
    """Return the concatenated Python files under a directory."""
    return "\n".join(path.read_text() for path in sorted(directory.rglob("*.py")))


def read_readme_commands() -> dict[str, list[str]]:
    """Return the words of each command in the README, by its make target or subcommand."""
    return {
        words[1]: words
        for block in find_code_blocks(ROOT / "README.md", "sh")
        for words in (shlex.split(line, comments=True) for line in block.splitlines())
    }
