"""Check that the reference pages still show every name that the last release documented.

    python -m tools.documented_names            # the check of `make lint`
    python -m tools.documented_names --record   # at a release, after `make docs`

A name may go only if the changelog's unreleased section gives its upgrade step, with the name in
backticks. The names are commands, options, settings, routes, JSON fields, metrics, events, problem
kinds, and Python names with their parameters.
"""

import argparse
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

ROOT: Final = Path(__file__).parents[1]
RECORD: Final = ROOT / "tests/released/documented-names.txt"
PAGES: Final = ("cli", "settings", "http-api", "metrics", "events", "problems", "python-api")


class Name(NamedTuple):
    """A documented name. `owner` is its command, section or type, or "" for a heading."""

    page: str
    owner: str
    name: str


def parse_page(page: str, text: str) -> Iterator[Name]:
    """Yield the names in headings, in the first cells of tables, and in signatures."""
    owner = ""
    in_signature = False
    for line in text.splitlines():
        found: list[str] = []
        if line.startswith("```"):
            in_signature = line == "```text" and page == "python-api"
        elif in_signature:
            found = re.findall(r"(?:^ +|\(|, )\**(\w+):", line)
        elif heading := re.match(r"#{2,4} (?:`(.+)`|\[(\w+)\])?", line):
            owner = heading[1] or heading[2] or ""
            if heading[1]:
                yield Name(page, "", owner)
        elif line.startswith("|"):
            found = [cell.split()[0] for cell in re.findall(r"`([^`]+)`", line.split("|")[1])]
        elif line.startswith("[Common options]"):
            found = re.findall(r"`(--[\w-]+)`", line)
        elif page == "python-api" and owner:
            found = re.findall(r"^- `(\w+)`:", line)
        yield from (Name(page, owner, name) for name in found)


def read_pages(directory: Path) -> set[Name]:
    """Return the names on the reference pages in `directory`."""
    texts = {page: (directory / f"{page}.md").read_text() for page in PAGES}
    return {name for page, text in texts.items() for name in parse_page(page, text)}


def format_record(names: set[Name]) -> str:
    """Return one line for each owner, with tabs between the page, the owner and its names."""
    groups: dict[tuple[str, str], list[str]] = {}
    for page, owner, name in sorted(names):
        groups.setdefault((page, owner), []).append(name)
    return "".join("\t".join([*key, *members]) + "\n" for key, members in groups.items())


def parse_record(text: str) -> set[Name]:
    """Return the names in the output of `format_record`."""
    rows = (line.split("\t") for line in text.splitlines())
    return {Name(page, owner, name) for page, owner, *names in rows for name in names}


def find_unexplained(released: set[Name], current: set[Name], changelog: str) -> list[Name]:
    """Return the names that are gone without an upgrade step in the unreleased section."""
    unreleased = changelog.partition("\n## Unreleased\n")[2].partition("\n## ")[0]
    quoted = " ".join(re.findall(r"`([^`]+)`", unreleased))
    gone = released - current
    return sorted(
        each
        for each in gone
        # The options or fields of something that went as a whole need no step of their own.
        if Name(each.page, "", each.owner) not in gone
        and not re.search(rf"(?<![\w-]){re.escape(each.name)}(?![\w-])", quoted)
    )


def main() -> None:
    """Check or record the names."""
    parser = argparse.ArgumentParser(description="Check the documented names.")
    parser.add_argument("--record", action="store_true", help="save the current names")
    current = read_pages(ROOT / "docs/reference")
    if parser.parse_args().record:
        RECORD.write_text(format_record(current))
        return
    changelog = (ROOT / "CHANGELOG.md").read_text()
    if missing := find_unexplained(parse_record(RECORD.read_text()), current, changelog):
        lines = "".join(f"  {' '.join(filter(None, each))}\n" for each in missing)
        sys.exit(
            f"These documented names are gone:\n{lines}"
            "Restore them, or give their upgrade steps in CHANGELOG.md."
        )


if __name__ == "__main__":
    main()
