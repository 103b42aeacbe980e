"""A documented name may go only with an upgrade step in the changelog."""

import pytest

from tools.documented_names import Name, find_unexplained, format_record, parse_page, parse_record

PAGE = "## `ringrift stop`\n\n| `--force` | Stop. |\n| `--data PATH` | Directory. |\n"
RELEASED = set(parse_page("cli", PAGE))
FORCE = Name("cli", "ringrift stop", "--force")


def test_record_keeps_every_name() -> None:
    assert {each.name for each in RELEASED} == {"ringrift stop", "--force", "--data"}
    assert parse_record(format_record(RELEASED)) == RELEASED


@pytest.mark.parametrize(
    ("changes", "is_explained"),
    [
        ("Replace `stop --force`.", True),
        ("Replace --force.", False),
        ("Add `--force-all`.", False),
        ("\n## 0.6.0\nReplace `--force`.", False),
    ],
)
def test_removed_option_needs_an_unreleased_step(changes: str, is_explained: bool) -> None:
    missing = find_unexplained(RELEASED, RELEASED - {FORCE}, f"# Log\n## Unreleased\n{changes}")
    assert missing == ([] if is_explained else [FORCE])


def test_removed_command_is_reported_without_its_options() -> None:
    assert find_unexplained(RELEASED, set(), "") == [Name("cli", "", "ringrift stop")]
