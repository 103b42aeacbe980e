"""Report the files that exist only on a node that is stopping.

A member's report exists from its start until a graceful stop finds no such file. So a node that was
killed never looks as if its disk could be deleted.
"""

import shlex
import sys
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import msgspec
import structlog

from ringrift.base.bounded import MIB, read_bounded
from ringrift.base.format import is_or_are, plural
from ringrift.base.writing import write_private_file
from ringrift.cluster.state.files import NeededFile
from ringrift.node.data.blobs import BlobStore
from ringrift.wire.decoding import json_decoder
from ringrift.wire.text import printable

REPORT_FILE = "stranded.json"
MAX_PRINTED_FILES = 20
MAX_REPORT_BYTES = 64 * MIB
UNCHECKED = "the node has not stopped gracefully"
FILE_KIND_LABELS = {
    "shard": "shard",
    "network": "model",
    "optimiser": "optimizer state",
    "evidence": "evidence file",
}

log: structlog.stdlib.BoundLogger = structlog.get_logger("blobs")


@dataclass(frozen=True, slots=True)
class StrandedData:
    """Data left unreplicated at shutdown. Falsy if the cluster no longer depends on this node.

    Attributes:
        files: Registered files that would be lost with this node's disk.
        unregistered: Finished shards that were not submitted to the cluster.
        reason: Why `files` were not uploaded.
    """

    files: tuple[NeededFile, ...] = ()
    unregistered: tuple[Path, ...] = ()
    reason: str = ""

    def __bool__(self) -> bool:
        return bool(self.files or self.unregistered)


class StrandedFile(msgspec.Struct, frozen=True):
    """An entry of the report."""

    kind: str
    sha256: str
    path: str


class StrandedReport(msgspec.Struct, frozen=True):
    """The contents of `REPORT_FILE`. Without files, it is unknown which ones are stranded."""

    reason: str
    files: tuple[StrandedFile, ...] = ()


def mark_unchecked(data: Path) -> None:
    """Record that any file may be stranded. Blocks."""
    with suppress(OSError):  # A node must start on a full disk.
        write_private_file(data / REPORT_FILE, msgspec.json.encode(StrandedReport(UNCHECKED)))


def read_report(data: Path) -> StrandedReport | None:
    """Return a stopped node's report, or None if no file is stranded."""
    try:
        text = read_bounded(data / REPORT_FILE, MAX_REPORT_BYTES)
        return json_decoder(StrandedReport).decode(text)
    except FileNotFoundError, NotADirectoryError:
        return None
    except (OSError, msgspec.DecodeError, UnicodeDecodeError) as error:
        return StrandedReport(f"{REPORT_FILE} cannot be read ({error})")


@dataclass(slots=True)
class StrandedReporter:
    """Print stranded files with recovery steps, and save the full list in the data directory."""

    store: BlobStore
    data: Path
    _reported: tuple[tuple[str, Path], ...] = ()

    def report(self, stranded: StrandedData) -> None:
        """Report `stranded`, unless the previous report listed the same files. Blocks."""
        files = (
            *(
                (FILE_KIND_LABELS[file.kind], self.store.path(file.sha256))
                for file in stranded.files
            ),
            *(("unregistered shard", path) for path in stranded.unregistered),
        )
        if not files:
            with suppress(OSError):
                (self.data / REPORT_FILE).unlink()
            if self._reported:
                _print(["All previously stranded files have been uploaded."])
        elif files != self._reported:
            self._warn(files, stranded.reason if stranded.files else "results were not submitted")
        self._reported = files

    def _warn(self, files: tuple[tuple[str, Path], ...], reason: str) -> None:
        log.warning("files are stranded on this node", files=len(files), reason=reason)
        report = self.data / REPORT_FILE
        entries = tuple(StrandedFile(kind, path.stem, str(path)) for kind, path in files)
        listing = [f"  {kind}: {path}" for kind, path in files]
        with suppress(OSError):  # If the list cannot be saved, print all of it.
            write_private_file(report, msgspec.json.encode(StrandedReport(reason, entries)))
            listing = [*listing[:MAX_PRINTED_FILES], f"The full list is in {report}."]
        count = f"{plural(len(files), 'file')} {is_or_are(len(files))}"
        _print(
            [
                f"Warning: {count} stranded on this node: {reason}.",
                *listing,
                "Keep the data directory, or move it to another machine before deleting this disk.",
                "The files are replicated when the node runs again with access to the cluster:",
                f"  ringrift node --data {shlex.quote(str(self.data))}",
            ]
        )


def _print(lines: list[str]) -> None:
    with suppress(OSError):  # The terminal may be closed.
        print("\n".join(map(printable, lines)), file=sys.stderr, flush=True)
