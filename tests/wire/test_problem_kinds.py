"""The catalog is complete, and its rows are consistent."""

import re

from ringrift.node.health.detectors.reported import OWN_COMMANDS
from ringrift.wire.problems import kinds
from ringrift.wire.problems.model import ProblemKind
from tests.support.paths import ROOT

ROWS = {name: row for name, row in vars(kinds).items() if isinstance(row, ProblemKind) and row.code}


def test_each_row_is_named_after_its_code() -> None:
    assert {name.lower(): row for name, row in ROWS.items()} == kinds.KINDS


def test_every_kind_is_reported_by_the_node() -> None:
    source = "".join(path.read_text("utf-8") for path in (ROOT / "ringrift/node").rglob("*.py"))
    assert ROWS.keys() - set(re.findall(r"\b[A-Z_]+\b", source)) == set()


def test_root_causes_concern_the_same_node() -> None:
    for row in ROWS.values():
        assert all(cause.subject == row.subject == "node" for cause in row.root_causes)
        assert row.subject == "node" or not (row.local or row.blocks_work)


def test_non_voter_can_suggest_only_commands_that_affect_itself() -> None:
    commands = {command[0] for command in OWN_COMMANDS if command}
    assert commands == {"backup", "doctor", "health", "join", "restart"}
