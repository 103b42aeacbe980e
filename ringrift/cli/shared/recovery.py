"""Options, confirmation and error handling shared by the recovery and restore commands."""

import sys
from collections.abc import Generator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from cyclopts import Parameter

from ringrift.base.bounded import MIB
from ringrift.base.text import read_text
from ringrift.cli.shared.target import (
    DEFAULT_PROFILE,
    AsJson,
    DataDirectory,
    Profile,
    fail,
    flag,
    format_target_options,
    require_confirmation,
)
from ringrift.wire.decoding import convert
from ringrift.wire.join import Place, TokenFormatError

if TYPE_CHECKING:
    from ringrift.node.net.certificates import Authority

SHORT_ID = 8

File = Annotated[Path, Parameter(help="Snapshot file.")]
Confirm = Annotated[
    str | None,
    Parameter(help="First 8 characters of the previous cluster ID. Prompts if omitted."),
]
At = Annotated[
    tuple[str, ...],
    Parameter(
        help="HOST:PORT at which other members reach this node, if it changed. Repeatable.",
        negative="",
    ),
]
Root = Annotated[Path, Parameter(help="Root key file written by `ringrift init`.")]


@Parameter(name="*")
@dataclass(frozen=True, slots=True, kw_only=True)
class RestoreFlags:
    """Options shared by `ringrift restore` and `ringrift operator snapshot restore`."""

    root: Root | None = None
    name: Annotated[str | None, Parameter(help="Name of the restored node, if it is new.")] = None
    at: At = ()
    replace: Annotated[
        bool, flag("Move an existing node in the data directory to a subdirectory.")
    ] = False
    allow_missing: Annotated[bool, flag("Restore even if games or models are missing.")] = False
    confirm: Confirm = None
    profile: Profile = DEFAULT_PROFILE
    data: DataDirectory = None
    as_json: AsJson = False


@contextmanager
def exit_on_recovery_error() -> Generator[None]:
    """Exit with code 2 for a refused request, or 1 for a disk failure."""
    from ringrift.node.data.blobs import BlobError
    from ringrift.node.lifecycle.recovery import RecoveryError
    from ringrift.node.net.certificates import CertificateError
    from ringrift.node.raft.log import LogCorruptError
    from ringrift.node.runtime.directory import PathError

    try:
        yield
    except (LogCorruptError, CertificateError, RecoveryError, PathError, TokenFormatError) as error:
        fail(str(error), 2)
    except (
        FileExistsError,
        FileNotFoundError,
        PermissionError,
        IsADirectoryError,
        NotADirectoryError,
    ) as error:
        fail(f"{error.filename} cannot be used ({error.strerror})", 2)
    except (OSError, BlobError) as error:
        fail(f"Disk error: {error}. Fix the cause and run the same command again.", 1)


def load_root(path: Path) -> "Authority":
    """Read a root key file. Raises `CertificateError` if its content is invalid."""
    from ringrift.node.lifecycle.recovery import read_root

    try:
        return read_root(read_text(expand_home(path), MIB).encode(errors="replace"))
    except OSError as error:
        fail(f"{path} cannot be used ({error.strerror})", 2)


def expand_home(path: Path) -> Path:
    """Expand a leading `~`, which the shell does not do in options such as `--root=~/root.pem`."""
    try:
        return path.expanduser()
    except RuntimeError:
        fail(f"Unknown home directory in {path}", 2)


def confirm_cluster(answer: str | None, cluster: str) -> None:
    """Exit unless the operator passes or types the cluster ID."""
    sys.stdout.flush()
    question = f"Type the first {SHORT_ID} characters of {cluster} to continue: "
    refusal = f"confirm with `--confirm {cluster[:SHORT_ID]}`"
    require_confirmation(answer, [cluster[:SHORT_ID], cluster], question, refusal)


def parse_addresses(values: tuple[str, ...]) -> tuple[Place, ...]:
    """Parse the values of `--at`, or exit with code 2."""
    addresses = list[Place]()
    for text in values:
        host, _, port = text.rpartition(":")
        try:
            addresses.append(convert([host.strip("[]"), int(port)], Place))
        except ValueError:
            fail(f"Invalid --at {text!r}: expected HOST:PORT", 2)
    return tuple(addresses)


def print_next_steps(cluster: str, profile: str, data: Path, rejoin: str | None) -> None:
    """Print how to start the new cluster and move the other members to it."""
    print(f"Created cluster {cluster}. Next: ringrift node{format_target_options(profile, data)}")
    if rejoin is not None:
        print(f"On every other member, stop the node and run:\nringrift operator rejoin {rejoin}")
