"""The released builds, and access to their archived data."""

import tarfile
from pathlib import Path

RELEASES = {
    "64d2d05": 1,
    "93622d3": 9,
    "85ae028": 14,
    "b8d5557": 15,
    "f22057c": 16,
    "136a40a": 17,
    "f581561": 18,
}
"""The newest state format of each release, by commit."""


def extract_fixture(archive_path: Path, directory: Path) -> None:
    """Extract an archive's files."""
    with tarfile.open(archive_path) as archive:
        archive.extractall(directory, [member for member in archive if member.isfile()])
