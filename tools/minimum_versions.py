"""Print pip constraints that select the oldest accepted version of every runtime dependency."""

import re
import tomllib
from pathlib import Path
from typing import Any

PYPROJECT = Path(__file__).parents[1] / "pyproject.toml"
_LOWER_BOUND = re.compile(r"(?P<name>[\w-]+)(\[.*\])?[>=]=(?P<version>[\d.]+)")


def read_project() -> dict[str, Any]:
    """Return the `project` table of pyproject.toml."""
    return tomllib.loads(PYPROJECT.read_text(encoding="utf-8"))["project"]


def pin_minimum(requirement: str) -> str:
    """Pin a requirement to its lower bound. Raises `ValueError` unless it begins with one."""
    bound = _LOWER_BOUND.match(requirement)
    if bound is None:
        raise ValueError(f"{requirement} has no lower bound: expected NAME>=VERSION")
    return f"{bound['name']}=={bound['version']}"


if __name__ == "__main__":
    print(*map(pin_minimum, read_project()["dependencies"]), sep="\n")
