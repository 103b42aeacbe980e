"""Restore a running node's identity and credentials from memory if their files are deleted."""

import os
from contextlib import suppress
from pathlib import Path

import structlog

from ringrift.base.bounded import MIB, read_bounded
from ringrift.base.writing import create_directory, write_private_file
from ringrift.node.lifecycle.seeds import load_seeds
from ringrift.node.net import credentials
from ringrift.node.runtime.faults import EnvironmentFault
from ringrift.settings.directory import NodePaths, PathError, read_identity
from ringrift.settings.location.join_addresses import load_join_addresses
from ringrift.wire.certificates import CertificateError
from ringrift.wire.problems import kinds

log: structlog.stdlib.BoundLogger = structlog.get_logger("environment")


class IdentityFiles:
    """The last valid contents of the small files that a node needs for its next start."""

    def __init__(self, paths: NodePaths) -> None:
        self._paths = paths
        own = (credentials.ROOT, credentials.KEY, credentials.CHAIN)
        self._required = [
            paths.identity,
            paths.seeds,
            paths.join_addresses,
            paths.profile,
            *(paths.tls / n for n in own),
        ]
        self._signer = [paths.tls / credentials.SIGNER_KEY, paths.tls / credentials.SIGNER]
        self._valid: dict[Path, bytes] = {}

    def check(self) -> EnvironmentFault | None:
        """Restore missing identity files and report invalid files without overwriting them.

        This method performs blocking I/O.
        """
        try:
            self._restore()
            current = self._read()
            complete = all(path in current for path in self._required if path in self._valid)
            if complete and current != self._valid:
                read_identity(self._paths)
                load_seeds(self._paths)
                load_join_addresses(self._paths)
                credentials.read(self._paths.tls)
                self._valid = current
        except (OSError, PathError, CertificateError) as error:
            return EnvironmentFault(
                kinds.FILE_UNUSABLE,
                str(error),
                "Keep the node running and delete the invalid file; the node then restores it.",
            )
        return None

    def _read(self) -> dict[Path, bytes]:
        contents: dict[Path, bytes] = {}
        for path in (*self._signer, *self._required):
            with suppress(FileNotFoundError):
                contents[path] = read_bounded(path, MIB)
        return contents

    def _restore(self) -> None:
        missing = [path for path in self._valid if not os.path.lexists(path)]
        if missing == self._signer:
            return  # An operator withdrew this node's right to sign certificates.
        for path in missing:
            if path.parent == self._paths.tls and self._paths.data.is_dir():
                create_directory(path.parent, 0o700)
            write_private_file(path, self._valid[path])
            log.warning("restored a deleted file", path=str(path))
