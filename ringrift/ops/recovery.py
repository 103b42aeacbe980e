"""Recover a cluster that lost its quorum, and move the other members to it."""

import datetime as dt
import secrets
import time
from collections.abc import Generator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from ringrift.base.bounded import MIB
from ringrift.base.errors import UserError, as_user_error
from ringrift.base.quorum import count_quorum
from ringrift.base.text import read_text
from ringrift.base.writing import create_directory
from ringrift.cluster.state.formats import FormatError
from ringrift.deploy.root_key import exclude_from_git
from ringrift.node.data.blobs import BlobError
from ringrift.node.lifecycle import recovery
from ringrift.node.lifecycle.cluster_switch import finish_cluster_switch
from ringrift.node.lifecycle.root_key import (
    authorize_signer,
    get_default_root_path,
    read_root,
    renew_expired_certificate,
)
from ringrift.node.net import credentials
from ringrift.node.raft.log import LogCorruptError
from ringrift.ops import Reporter
from ringrift.registry.connection import format_target_options
from ringrift.settings.directory import NodePaths, lock_data_directory
from ringrift.wire.certificates import Authority, CertificateError, root_fingerprint
from ringrift.wire.decoding import convert
from ringrift.wire.join import Place, read_rejoin, write_rejoin

SHORT_ID: Final = 8
"""The number of characters of a cluster ID that the operator types as confirmation."""
_PATH_MISTAKES: Final = (
    FileExistsError,
    FileNotFoundError,
    PermissionError,
    IsADirectoryError,
    NotADirectoryError,
)


@contextmanager
def explain_storage_errors() -> Generator[None]:
    """Raise a `UserError` for an unusable path or, with exit code 1, for a disk failure."""
    try:
        with as_user_error(CertificateError, FormatError, LogCorruptError):
            yield
    except _PATH_MISTAKES as error:
        raise UserError(f"{error.filename} cannot be used ({error.strerror})") from error
    except (OSError, BlobError) as error:
        raise UserError(
            f"Disk error: {error}. Fix the cause and run the same command again.", exit_code=1
        ) from error


@explain_storage_errors()
def recover(
    paths: NodePaths,
    compare: Sequence[Path],
    addresses: tuple[Place, ...],
    confirm: str | None,
    reporter: Reporter,
) -> tuple[str, str | None, list[str]]:
    """Create a cluster from a stopped voter's Raft log.

    Args:
        paths: The voter's data directory.
        compare: The data directories of other stopped voters, none of which may have a newer log.
        addresses: The voter's new addresses, if they changed.
        confirm: The previous cluster ID, or None to ask for it.
        reporter: Receives what will be lost, before the confirmation.

    Returns:
        The new cluster ID, the rejoin token if there are other members, and the state repairs.
    """
    with _lock_stopped_node(paths):
        local = recovery.inspect_log(paths)
        others = [_inspect_other_log(NodePaths(other)) for other in compare]
        recovery.require_newest_log(local, others)
        reporter.info(_describe_loss(local, others))
        target = recovery.RecoveryTarget(paths, local.identity, credentials.read(paths.tls))
        previous = local.identity.incarnation
        confirm_cluster(confirm, previous, reporter)
        source = recovery.RecoverySource("operator recover", previous, local.state, local.term)
        cluster = secrets.token_hex(16)
        now_ms = int(time.time() * 1000)
        token = recovery.recover_cluster(source, target, addresses, cluster, now_ms)
    for repair in source.repairs:
        reporter.warn(repair)
    return cluster, None if token is None else write_rejoin(token), list(source.repairs)


@explain_storage_errors()
def rejoin(
    paths: NodePaths, text: str, confirm: str | None, reporter: Reporter, *, lose_newer: bool
) -> tuple[str, bool]:
    """Move a stopped node to a rejoin token's cluster. Return its ID and whether it moved."""
    with _lock_stopped_node(paths):
        token = read_rejoin(text)
        identity = recovery.check_rejoin(paths, token, lose_newer=lose_newer)
        if identity is not None:
            reporter.info(
                f"{identity.node_id} will move from cluster {identity.incarnation} to "
                f"{token.new},\nwhich continues from log index {token.index} of {token.old}. "
                "The node keeps its key and files."
            )
            confirm_cluster(confirm, identity.incarnation, reporter)
            recovery.rejoin_cluster(paths, identity, token)
    return token.new, identity is not None


@explain_storage_errors()
def authorize(paths: NodePaths, root: Path, options: str, reporter: Reporter) -> dict[str, object]:
    """Renew an expired certificate and authorize a voter to sign. Return the result for `--json`.

    `options` are the command-line options that select this node in suggested commands.
    """
    key = load_root(root)
    now = dt.datetime.now(dt.UTC)
    renewed = renew_expired_certificate(paths, key, now)
    if renewed:
        reporter.info(f"Renewed the certificate in {paths.data}. Restart the node to use it.")
        if not recovery.require_identity(paths).votes:
            return {"renewed": True, "authorized": False, "signs_until": None}
    changed, until = authorize_signer(paths, key, now)
    if changed:
        reporter.info(
            f"The voter in {paths.data} can sign until {until:%Y-%m-%d} after its next start. "
            f"If it is running, run `ringrift restart{options}`.\n"
            f"Move {root} to a safe place off this machine."
        )
    else:
        reporter.info(
            f"The voter in {paths.data} can already sign until {until:%Y-%m-%d}; nothing changed."
        )
    return {"renewed": renewed, "authorized": changed, "signs_until": until.timestamp()}


def confirm_cluster(answer: str | None, cluster: str, reporter: Reporter) -> None:
    """Raise `UserError` unless the operator passes or types the cluster ID."""
    if answer is None:
        answer = reporter.ask(f"Type the first {SHORT_ID} characters of {cluster} to continue: ")
    if answer.strip() not in (cluster[:SHORT_ID], cluster):
        raise UserError(f"Nothing was changed: confirm with `--confirm {cluster[:SHORT_ID]}`")


def format_next_steps(
    cluster: str, profile: str, data: Path, rejoin: str | None, *, replaces_node: bool = False
) -> str:
    """Explain how to start the new cluster and move the other members to it.

    A one-node cluster has no rejoin token, but its node remains a member if a new node replaces it.
    """
    options = format_target_options(profile, data)
    text = f"Created cluster {cluster}. Next: ringrift node{options}"
    if rejoin is not None or replaces_node:
        text += (
            "\nAny former nodes are still members. Revoke each one that will not return, including "
            f"any that this node replaces:\nringrift operator revoke ID{options}"
        )
    if rejoin is not None:
        text += (
            f"\nOn every other member, stop the node and run:\nringrift operator rejoin {rejoin}"
        )
    return text


def choose_root_path(pem: bytes) -> Path:
    """Return the default file for a new root key, and create its directory."""
    try:
        path = get_default_root_path(root_fingerprint(read_root(pem).certificate))
        create_directory(path.parent, 0o700)
        exclude_from_git(path)  # Some users keep their configuration directory in a repository.
    except OSError as error:
        raise UserError(
            f"The root key cannot be written to {error.filename} ({error.strerror}). Set "
            "XDG_CONFIG_HOME to a writable directory"
        ) from error
    return path


def load_root(path: Path) -> Authority:
    """Read a root key file. Raises `CertificateError` if its content is invalid."""
    try:
        return read_root(read_text(path, MIB).encode(errors="replace"))
    except OSError as error:
        raise UserError(f"{path} cannot be used ({error.strerror})") from error


def parse_addresses(values: tuple[str, ...]) -> tuple[Place, ...]:
    """Parse the values of `--at`."""
    addresses = list[Place]()
    for text in values:
        host, _, port = text.rpartition(":")
        try:
            addresses.append(convert([host.strip("[]"), int(port)], Place))
        except ValueError:
            raise UserError(f"Invalid --at {text!r}: expected HOST:PORT") from None
    return tuple(addresses)


@contextmanager
def _lock_stopped_node(paths: NodePaths) -> Generator[None]:
    recovery.require_identity(paths)
    with lock_data_directory(paths):
        finish_cluster_switch(paths)
        yield


def _inspect_other_log(paths: NodePaths) -> recovery.LogInspection:
    if not paths.identity.exists():
        raise UserError(f"--compare: {paths.data} is not a node's data directory")
    with lock_data_directory(paths):
        return recovery.inspect_log(paths)


def _describe_loss(local: recovery.LogInspection, others: list[recovery.LogInspection]) -> str:
    identity = local.identity
    state = local.state
    at = "at an unknown time"
    if local.at_ms is not None:
        at = f"on {dt.datetime.fromtimestamp(local.at_ms / 1000, dt.UTC):%Y-%m-%d at %H:%M:%S} UTC"
    seen = {identity.node_id, *(other.identity.node_id for other in others)}
    missing = [voter for voter in state.voters if voter not in seen]
    if len(missing) >= count_quorum(len(state.voters)):
        loss = f"Entries that {', '.join(missing)} committed after index {state.index} may be lost."
    else:
        loss = f"No committed entry is lost, unless the voters changed after index {state.index}."
    return (
        f"{local.data} holds cluster {identity.incarnation} up to log index {state.index}, term "
        f"{state.term}, proposed {at}.\nThe voters are {', '.join(state.voters)}; this is "
        f"{identity.node_id}.\n{loss}"
    )
