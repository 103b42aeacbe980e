"""Rules that hold for every operation."""

import ast

import pytest

from ringrift.build import PACKAGE


@pytest.mark.extended
def test_operations_never_print_or_exit() -> None:
    banned = {"print", "input", "SystemExit", "sys.exit", "os._exit", "sys.stdout", "sys.stderr"}
    files = list((PACKAGE / "ops").rglob("*.py"))
    found = [
        f"{path.name}:{node.lineno}"
        for path in files
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.Name | ast.Attribute) and ast.unparse(node) in banned
    ]
    assert files and not found
