"""The `debug` command."""

import os
import sys
from collections.abc import Generator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, BinaryIO

from cyclopts import Parameter

from ringrift.base.format import format_size
from ringrift.base.writing import PRIVATE, atomic_write
from ringrift.cli.shared.target import (
    LOCAL_NODE,
    AsJson,
    Target,
    connect,
    fail,
    flag,
    print_json,
    resolve_address,
)
from ringrift.wire.text import printable

if TYPE_CHECKING:
    from ringrift.client import Client


def debug(
    *,
    output: Annotated[
        Path | None,
        Parameter(
            help="New file to write, or a directory for it. Default: ringrift-debug-TIME.tar.gz in "
            "the working directory."
        ),
    ] = None,
    skip_doctor: Annotated[bool, flag("Do not run `ringrift doctor`.")] = False,
    as_json: AsJson = False,
    target: Target = LOCAL_NODE,
) -> None:
    """Write a support archive, and report anything that could not be collected."""
    from ringrift.ops.support.archive import SupportArchive
    from ringrift.ops.support.sources import collect_all

    now = datetime.now(UTC)
    name = f"ringrift-debug-{now:%Y%m%dT%H%M%SZ}"
    path = output or Path()
    path = path / f"{name}.tar.gz" if os.path.isdir(path) else path  # noqa: PTH112 - never raises
    with _connect(target) as client, _create_private_file(path) as file:
        if sys.stderr.isatty():
            print("Collecting diagnostics …", file=sys.stderr)
        archive = SupportArchive(name, now)
        collect_all(archive, client, run_doctor=not skip_doctor)
        manifest = archive.write(file)
        size = file.tell()
    if as_json:
        result = {"path": str(path.absolute()), "bytes": size}
        print_json(result | {"files": manifest.files, "missing": manifest.missing})
        return
    print(f"Wrote {printable(str(path))} ({len(manifest.files)} files, {format_size(size)}).")
    reasons: dict[str, list[str]] = {}
    for missing, reason in manifest.missing.items():
        reasons.setdefault(reason, []).append(missing)
    for reason, names in reasons.items():
        print(printable(f"Not collected: {', '.join(names)}") + f"\n  {printable(reason)}")
    print("Secrets are redacted, but host names, addresses and paths are included.")


def _connect(target: Target) -> "Client":
    """Return a client even if no node responds, because the archive is most needed then."""
    from ringrift.client import AddressError, Client, ClientError, NotRunningError

    try:
        try:
            return connect(target)
        except NotRunningError:
            return Client(resolve_address(target))
    except ClientError as error:
        fail(str(error), 2 if isinstance(error, AddressError) else 1)


@contextmanager
def _create_private_file(path: Path) -> Generator[BinaryIO]:
    """Yield a file with mode 0600 that becomes `path` only if the block succeeds."""
    exit_code = 2
    try:
        with atomic_write(path, mode=PRIVATE, exclusive=True) as file:
            exit_code = 1
            yield file
    except OSError as error:
        fail(f"Cannot write {path}: {error.strerror}. Choose another path with --output", exit_code)
