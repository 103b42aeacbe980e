"""Store compiled kernels in checksummed files.

numba's own cache files have no checksum: a truncated file raises an exception, and a flipped bit is
executed. Here a damaged or unreadable file is a cache miss, so the kernel is recompiled and the
file replaced. A cache that cannot be written costs compile time but never fails a job.
"""

import fcntl
import hashlib
import logging
import pickle
from collections.abc import Callable, Hashable
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any

from ringrift.base.bounded import MIB, read_bounded
from ringrift.base.writing import atomic_write

MAX_FILE_BYTES = 256 * MIB
_CHECKSUM_BYTES = hashlib.sha256().digest_size

_logger = logging.getLogger(__name__)


class KernelFiles:
    """One kernel's cache files: an index of its signatures and a data file for each signature.

    This replaces numba's `IndexDataCacheFile`.

    Args:
        folder: Directory that holds the files. It is created when needed.
        stem: Prefix of the file names.
        dumps: Pickler that can serialize numba's types.
        trace: Logging function for `NUMBA_DEBUG_CACHE`.
    """

    def __init__(
        self, folder: Path, stem: str, dumps: Callable[[Any], bytes], trace: Callable[..., None]
    ) -> None:
        self._folder, self._stem, self._dumps, self._trace = folder, stem, dumps, trace
        self._index = folder / f"{stem}.nbi"

    def load(self, key: Hashable) -> Any:
        """Return the code saved under `key`, or None if it is missing or damaged."""
        keys = self._read_index()
        if key not in keys:
            return None
        entry = self._read(self._data_path(keys.index(key)), "data")
        # File numbers are reused after an index is lost, so each data file repeats its key.
        return entry[1] if entry is not None and entry[0] == key else None

    def save(self, key: Hashable, code: Any) -> None:
        """Save `code` under `key`, or log a warning if the cache cannot be written."""
        try:
            self._folder.mkdir(parents=True, exist_ok=True)
            with (self._folder / "lock").open("w") as lock:
                with suppress(OSError):  # some file systems do not support locks
                    fcntl.flock(lock, fcntl.LOCK_EX)
                keys = self._read_index()
                if key not in keys:
                    keys.append(key)
                self._write(self._data_path(keys.index(key)), "data", (key, code))
                self._write(self._index, "index", keys)
        except OSError as error:
            warn_unwritable(self._folder.parents[1], error)

    def flush(self) -> None:
        """Discard all of this kernel's cache entries."""
        self._index.unlink(missing_ok=True)

    def _read_index(self) -> list[Hashable]:
        return self._read(self._index, "index") or []

    def _data_path(self, position: int) -> Path:
        return self._folder / f"{self._stem}.{position + 1}.nbc"

    def _read(self, path: Path, kind: str) -> Any:
        try:
            content = read_bounded(path, MAX_FILE_BYTES)
        except OSError:
            return None
        payload = _extract_payload(path, content)
        if payload is None:
            _warn_once(f"Found damaged kernels in {self._folder.parents[1]}; recompiling them.")
            return None
        self._trace("[cache] %s loaded from %r", kind, str(path))
        return pickle.loads(payload)

    def _write(self, path: Path, kind: str, value: Any) -> None:
        payload = self._dumps(value)
        # The checksum detects a file that a power loss has cut short.
        with atomic_write(path, durable=False) as file:
            file.write(payload + _compute_checksum(path, payload))
        self._trace("[cache] %s saved to %r", kind, str(path))


def warn_unwritable(root: Path, error: OSError) -> None:
    """Warn, once per process and cause, that the kernel cache at `root` cannot be written."""
    _warn_once(
        f"Cannot write to the kernel cache {root} ({error.strerror}), so every process will "
        "recompile its kernels. Fix the directory or set NUMBA_CACHE_DIR to a writable one."
    )


def is_damaged(path: Path) -> bool:
    """Return whether a cache file is unreadable or corrupt, or is an index without a data file."""
    try:
        if _extract_payload(path, read_bounded(path, MAX_FILE_BYTES)) is None:
            return True
    except FileNotFoundError:
        return False
    except OSError:
        return True
    return path.suffix == ".nbi" and not path.with_suffix(".1.nbc").exists()


def discard_file(path: Path) -> None:
    """Delete a cache file and the index that refers to it. Concurrent readers see a cache miss."""
    index = path if path.suffix == ".nbi" else path.with_suffix("").with_suffix(".nbi")
    index.unlink(missing_ok=True)
    path.unlink(missing_ok=True)


def _extract_payload(path: Path, content: bytes) -> bytes | None:
    """Return a file's contents without the checksum, or None if the checksum is wrong."""
    payload, checksum = content[:-_CHECKSUM_BYTES], content[-_CHECKSUM_BYTES:]
    return payload if checksum == _compute_checksum(path, payload) else None


def _compute_checksum(path: Path, payload: bytes) -> bytes:
    """Hash the file name and payload, so that contents copied from another file are rejected."""
    return hashlib.sha256(path.name.encode() + b"\0" + payload).digest()


@cache
def _warn_once(message: str) -> None:
    _logger.warning(message)
