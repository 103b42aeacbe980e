"""Delete cached training samples when the disk runs short. A later job rebuilds what it needs."""

from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from ringrift.node.runtime.hardware import get_free_disk_bytes

MIN_AGE_S = 5.0
"""A newer file may belong to a job that started after the running jobs were listed."""


class CachedSamples(NamedTuple):
    """One shard's file in the sample cache."""

    config: str
    path: Path
    size: int
    written_at: float


def scan_sample_cache(root: Path, config: str = "*") -> Iterator[CachedSamples]:
    """Yield the cached files of one configuration, or by default of all. This blocks."""
    for path in root.glob(f"{config}/*.samples"):
        with suppress(FileNotFoundError):  # A running job prunes its own cache.
            stat = path.stat()
            yield CachedSamples(path.parent.name, path, stat.st_size, stat.st_mtime)


def select_evictions(files: Sequence[CachedSamples], missing_bytes: int) -> Iterator[Path]:
    """Yield files that free `missing_bytes`, from the least recently trained configuration on."""
    by_age = sorted(files, key=lambda file: file.written_at)
    trained_at = {file.config: file.written_at for file in by_age}
    for file in sorted(by_age, key=lambda file: trained_at[file.config]):
        if missing_bytes <= 0:
            return
        missing_bytes -= file.size
        yield file.path


def evict_samples(root: Path, min_free_bytes: int, training: Collection[str], now_s: float) -> int:
    """Delete files until `min_free_bytes` are free, and return their number. This blocks.

    The configurations in `training` are skipped, because deleting a mapped file frees nothing.
    """
    missing_bytes = min_free_bytes - get_free_disk_bytes(root) if root.is_dir() else 0
    if missing_bytes <= 0:
        return 0
    unused = [
        file
        for file in scan_sample_cache(root)
        if file.config not in training and abs(now_s - file.written_at) >= MIN_AGE_S
    ]
    evicted = list(select_evictions(unused, missing_bytes))
    for path in evicted:
        path.unlink(missing_ok=True)
    return len(evicted)
