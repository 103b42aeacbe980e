"""Store a ledger durably, with a lock that admits one autoscaler at a time."""

import secrets
from collections.abc import Generator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final

import msgspec

from ringrift.base.bounded import MIB, read_bounded
from ringrift.base.disk import RealDisk, write_atomically
from ringrift.base.errors import UserError
from ringrift.base.lock import DirectoryLock, LockError, LockHeldError
from ringrift.base.paths import find_xdg_directory
from ringrift.base.versions import explain_unreadable
from ringrift.base.writing import create_directory
from ringrift.deploy.capacity.ledger import Ledger, create_ledger
from ringrift.deploy.capacity.pool import Pool
from ringrift.wire.decoding import json_decoder

LEDGER_NAME: Final = "ledger.json"
MAX_LEDGER_BYTES: Final = 16 * MIB


class LedgerError(UserError):
    """The ledger cannot be read, locked or written, or does not match the pool."""


def find_ledger_path(pool: Pool) -> Path:
    """Return the path of a pool's ledger, which by default depends only on the pool's name."""
    if pool.state_directory is not None:
        return Path(pool.state_directory, LEDGER_NAME)
    state_home = find_xdg_directory("XDG_STATE_HOME") or Path.home() / ".local" / "state"
    return state_home / "ringrift" / "pools" / pool.name / LEDGER_NAME


def read_ledger(path: Path, pool: str) -> Ledger:
    """Read a pool's ledger, or return an empty one if there is no file. Raises `LedgerError`."""
    try:
        ledger = json_decoder(Ledger).decode(read_bounded(path, MAX_LEDGER_BYTES))
    except FileNotFoundError:
        return create_ledger(pool, secrets.randbits(32))
    except OSError as error:
        raise LedgerError(f"Cannot read the ledger {path}: {error.strerror}") from error
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        message = (
            f"The ledger {path} is damaged: {error}. Restore it, or stop the pool's instances and "
            "delete it, which resets the recorded spending"
        )
        raise LedgerError(explain_unreadable(f"The ledger {path}", error, message)) from error
    if ledger.pool != pool:
        raise LedgerError(
            f"The ledger {path} belongs to the pool {ledger.pool}. "
            f"Give the pool {pool} its own state_directory"
        )
    return ledger


class LedgerFile:
    """A ledger that this process has locked. See `lock_ledger`."""

    def __init__(self, path: Path, lock: DirectoryLock) -> None:
        self._path, self._lock = path, lock

    def save(self, ledger: Ledger) -> None:
        """Replace the file atomically and durably. Raises `LedgerError`."""
        if not self._lock.directory_is_in_place():
            raise LedgerError(f"{self._path.parent} was moved or deleted. Put it back and retry")
        content = msgspec.json.format(msgspec.json.encode(ledger))
        try:
            with closing(RealDisk(self._path.parent)) as disk:
                write_atomically(disk, self._path.name, [content, b"\n"])
        except OSError as error:
            raise LedgerError(f"Cannot write the ledger {self._path}: {error.strerror}") from error


@contextmanager
def lock_ledger(path: Path) -> Generator[LedgerFile]:
    """Hold the exclusive right to write a ledger. Raises `LedgerError`."""
    try:
        create_directory(path.parent, 0o700)
        lock = DirectoryLock(path.with_name("lock"))
    except LockHeldError as error:
        raise LedgerError(
            f"Another autoscaler holds the ledger {path}. To change the size, edit target in its "
            "pool file, or stop that autoscaler first"
        ) from error
    except (LockError, OSError) as error:
        raise LedgerError(
            f"Cannot lock the ledger {path}: {error.__cause__ or error}. "
            "Set state_directory to a writable directory that supports file locks"
        ) from error
    with closing(lock):
        yield LedgerFile(path, lock)
