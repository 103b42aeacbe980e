"""Keep downloaded models in a size-limited cache that processes can share."""

from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path

from ringrift.base.bounded import GIB
from ringrift.base.caches import CACHE_HOME_VARIABLE, CacheError, cache_directory
from ringrift.node.data.blobs import BlobError, verify_file
from ringrift.registry.errors import ModelUnavailableError
from ringrift.train.base.artifacts import write_file

MAX_CACHE_BYTES = GIB
PARTIAL_FILE_TTL_S = 3600.0
"""The age at which a partial download is assumed to belong to a process that was killed."""


class ModelCache:
    """A directory of model files named by hash, with least-recently-used eviction.

    Args:
        directory: The cache directory. The default is `ringrift/models` in the user's cache.
        max_bytes: The size limit. The most recently used model is kept even if it is larger.
    """

    def __init__(self, directory: Path | None = None, max_bytes: int = MAX_CACHE_BYTES) -> None:
        self._directory, self._max_bytes = directory, max_bytes

    def obtain(self, sha256: str, download: Callable[[], Iterable[bytes]]) -> Path:
        """Return the path of an intact copy. `download` must raise if its data is corrupt.

        Raises:
            ModelUnavailableError: The cache cannot be written.
        """
        try:
            directory = self._directory or cache_directory() / "ringrift" / "models"
        except CacheError as error:
            raise ModelUnavailableError(str(error)) from error
        path = directory / f"{sha256}.safetensors"
        with suppress(BlobError):
            verify_file(path, sha256, None)
            with suppress(OSError):  # A read-only cache is still usable.
                path.touch()
            return path
        try:
            write_file(path, lambda file: file.writelines(download()))
            self._evict(path)
        except OSError as error:
            raise ModelUnavailableError(
                f"Cannot write to the model cache {directory} ({error.strerror}). Free some space "
                f"or set {CACHE_HOME_VARIABLE} to a writable directory."
            ) from error
        return path

    def _evict(self, newest: Path) -> None:
        added = newest.stat()
        models: list[tuple[float, int, Path]] = []
        for path in newest.parent.iterdir():
            with suppress(FileNotFoundError):  # Another process may evict it first.
                status = path.stat()
                is_abandoned = added.st_mtime - status.st_mtime > PARTIAL_FILE_TTL_S
                if path.suffix == ".safetensors" and path != newest:
                    models.append((status.st_mtime, status.st_size, path))
                elif path.suffix == ".partial" and is_abandoned:
                    path.unlink()
        total_bytes = added.st_size
        for _, size, path in sorted(models, reverse=True):
            total_bytes += size
            if total_bytes > self._max_bytes:
                path.unlink(missing_ok=True)
