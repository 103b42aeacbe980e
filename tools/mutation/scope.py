"""The modules to mutate, and the tests that may kill their mutants."""

from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parents[2]
OUTPUT: Final = ROOT / "build" / "mutation"

PACKAGES: Final = (
    "deploy",
    "node/api",
    "node/data",
    "node/lifecycle",
    "node/net",
    "cluster/pipeline/cluster",
    "cluster/pipeline/evaluation",
    "cluster/pipeline/models",
    "cluster/state",
    "node/worker",
    "ops",
    "settings/location",
    "wire",
)
"""The packages that guard data, trust or titles. A new module in one of them is in scope."""

TESTS: Final = (
    "cli",
    "deploy",
    "node/api",
    "node/data",
    "node/lifecycle",
    "node/net",
    "cluster/pipeline/cluster",
    "cluster/pipeline/evaluation",
    "cluster/pipeline/models",
    "cluster/pipeline/test_*.py",
    "node/services",
    "cluster/state",
    "node/test_events.py",
    "node/worker",
    "ops",
    "released/behavior",
    "released/test_damaged.py",
    "released/test_released.py",
    "released/test_stored_strings.py",
    "wire",
)


def list_modules() -> list[str]:
    """Return the paths of the modules to mutate, relative to the repository."""
    return _expand("ringrift", tuple(f"{package}/**/*.py" for package in PACKAGES))


def list_tests() -> list[str]:
    """Return the paths of the test files and directories, relative to the repository."""
    return _expand("tests", TESTS)


def _expand(directory: str, patterns: tuple[str, ...]) -> list[str]:
    paths: list[Path] = []
    for pattern in patterns:
        matches = sorted((ROOT / directory).glob(pattern))
        if not matches:
            raise FileNotFoundError(f"Nothing matches {directory}/{pattern}. Update {__file__}.")
        paths += matches
    return [str(path.relative_to(ROOT)) for path in paths]
