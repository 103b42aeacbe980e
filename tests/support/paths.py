"""Locations in the checkout."""

from pathlib import Path

ROOT = Path(__file__).parents[2]
FAKE_JOB = ROOT / "tests/support/jobs/fake_job.py"


def create_files(directory: Path, names: str) -> list[Path]:
    """Create files and their parents, given relative paths separated by whitespace."""
    paths = [directory / name for name in names.split()]
    for path in paths:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text("{}")
    return paths
