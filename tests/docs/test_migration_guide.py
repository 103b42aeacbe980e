"""Every replacement in the migration guide and in the variable warnings exists."""

import re

import pytest

from ringrift.cli.main import build_parser
from ringrift.node.runtime.legacy_variables import REPLACEMENTS
from ringrift.node.runtime.variables import PUBLIC, SETTINGS, variable_name
from tests.support.manual import PACKAGE, ROOT, read_source
from tests.support.node.api.exposure import EXPOSED_PATHS

GUIDE = (ROOT / "docs/guides/migration.md").read_text()
ROWS = re.findall(r"^\| .* \| (.*) \|$", GUIDE, re.MULTILINE)
"""The last cell of each table row."""


def find_references(pattern: str) -> set[str]:
    """Return the code spans in the replacements that match a pattern."""
    spans = re.findall(r"`(.*?)`", "\n".join([*ROWS, *REPLACEMENTS.values()]))
    found = {span for span in spans if re.fullmatch(pattern, span)}
    assert found
    return found


def test_variable_table_matches_the_warnings():
    section = GUIDE.partition("\n## Variables\n")[2].partition("\n## ")[0]
    expected = [
        f"| {', '.join(f'`{pattern}`' for pattern in patterns)} | {advice} |"
        for patterns, advice in REPLACEMENTS.items()
    ]
    assert re.findall(r"^\| `.*", section, re.MULTILINE) == expected


@pytest.mark.extended
def test_commands_and_flags_exist(capsys: pytest.CaptureFixture[str]):
    parser = build_parser()
    for reference in find_references("ringrift .*"):
        command = reference.partition(" --")[0].split()[1:]
        assert list(parser.parse_commands(command)[0]) == command
        if flags := set(re.findall(r"--[\w-]+", reference)):
            parser.help_print(command)
            assert flags <= set(re.findall(r"--[\w-]+", capsys.readouterr().out)), reference


def test_variables_and_settings_exist():
    assert find_references(r"RINGRIFT_\w+") <= set(PUBLIC)
    settings = find_references(r"[a-z]+\.[a-z_]+")
    assert [name for name in settings if variable_name(*name.split(".")) not in SETTINGS] == []


def test_routes_exist():
    paths = re.findall(r'ApiRoute\(\s*"GET",\s*"(.*?)"', read_source(PACKAGE / "node"))
    assert find_references("GET .*") <= {f"GET {path}" for path in paths}


def test_background_loops_exist():
    lists = [row.partition(".")[0] for row in ROWS if row.startswith("The loop")]
    source = read_source(PACKAGE / "node")
    defined = set(re.findall(r'(?:Loop|Controller)\(\s*"([\w-]+)"', source))
    assert set(re.findall(r"`(.*?)`", " ".join(lists))) <= defined


@pytest.mark.parametrize(
    ("page", "start", "end"),
    [
        ("guides/migration.md", "`http.listen` makes", "reachable"),
        ("reference/security.md", "| Routes |", "All others"),
    ],
)
def test_exposed_routes_are_documented(page: str, start: str, end: str):
    text = (ROOT / "docs" / page).read_text().partition(start)[2].partition(end)[0]
    assert set(re.findall(r"`(/\w+)`", text)) == EXPOSED_PATHS
