"""Convert a stopped standalone node into the first voter of a joinable cluster.

The node keeps its IDs, Raft log and files, and gains credentials:

    1. Write the new timing to identity.json and the credentials to `tls.pending`.
    2. Append the log entries that bind the node to its key.
    3. Rename `tls.pending` to `tls`.

After a crash in step 1 the node is still standalone. After a later crash, the next start or `init`
finishes the conversion. The caller holds the directory's lock.
"""

import datetime as dt
import secrets
from collections.abc import Callable
from contextlib import closing

from msgspec.structs import replace

from ringrift.base.disk import RealDisk
from ringrift.base.writing import fsync_path
from ringrift.cluster.state import commands
from ringrift.cluster.state.results import Refused, SessionLost
from ringrift.node.lifecycle.cluster_switch import finish_cluster_switch
from ringrift.node.lifecycle.creation_guard import build_missing_credentials_error, check_standalone
from ringrift.node.lifecycle.recovery import RecoveryError, inspect_log, require_identity
from ringrift.node.net import credentials
from ringrift.node.raft import storage
from ringrift.node.raft.ready import HardState, Ready
from ringrift.settings.directory import Identity, NodePaths, write_identity
from ringrift.wire import certificates
from ringrift.wire.join import Timing
from ringrift.wire.raft import NO_SESSION, Entry


def convert_standalone(
    paths: NodePaths,
    identity: Identity,
    timing: Timing,
    now: dt.datetime,
    keep_root: Callable[[bytes], None],
    root: certificates.Authority | None = None,
) -> None:
    """Give a standalone node credentials, after passing the new root key to `keep_root`.

    `root` is the key that an interrupted attempt saved. Raises `PathError`, `LogCorruptError` or
    `RecoveryError` if the directory is damaged.
    """
    finish_cluster_switch(paths)
    if check_standalone(paths, restarted=False):
        with closing(RealDisk(paths.log)) as disk:
            storage.bootstrap_storage(
                disk, identity.incarnation, identity.node_id, (identity.node_id,)
            )
    if not inspect_log(paths).state.members.is_open:
        raise build_missing_credentials_error(paths)
    now_ms = int(now.timestamp() * 1000)
    own, root = credentials.create_cluster_credentials(identity.node_id, now, root)
    identity = replace(identity, timing=timing, boot=identity.boot + 1)
    _build_admission_entries(paths, identity, own, now_ms)  # validate before changing the node
    keep_root(
        certificates.encode_certificates(root.certificate) + certificates.encode_key(root.key)
    )
    write_identity(paths, identity)
    credentials.write(paths.pending_tls, own)
    finish_conversion(paths, now_ms)


def finish_conversion(paths: NodePaths, now_ms: int) -> bool:
    """Register and activate pending credentials. Return False if no conversion is pending."""
    own = credentials.read(paths.pending_tls)
    if own is None:
        return False
    identity = require_identity(paths)
    entries = _build_admission_entries(paths, identity, own, now_ms)
    with closing(RealDisk(paths.log)) as disk:
        log, _ = storage.Storage.recover(disk, identity.incarnation, identity.node_id)
        log.write(Ready(1, HardState(entries[0].term, identity.node_id), entries=entries))
        log.sync()
        log.seal()
    for path in list(paths.tls.glob("*")):
        if (paths.pending_tls / path.name).exists():
            path.unlink()  # an unused key from a failed join
        else:
            path.rename(paths.pending_tls / path.name)
    paths.pending_tls.rename(paths.tls)
    fsync_path(paths.data)
    return True


def _build_admission_entries(
    paths: NodePaths, identity: Identity, own: credentials.Credentials, now_ms: int
) -> tuple[Entry, ...]:
    """Build and validate the Raft log entries that bind the node to its new key.

    The entries can be appended offline, because a sole voter commits every entry in its log.
    """
    found = inspect_log(paths)
    state, node, key = found.state, identity.node_id, own.subject.fingerprint
    needed: list[commands.Command] = [
        commands.OpenSession(owner=node, boot=identity.boot),
        commands.SetTiming(by=node, timing=identity.timing),
    ]
    row = state.members.rows.get(node)
    if row is not None and row.key != key:  # a new member registers its key on first start
        token = secrets.token_hex(32)  # a random hash, so no client can redeem this token
        needed += [
            commands.CreateToken(by=node, token=token, role=row.role, lifetime_s=1, member=node),
            commands.AdmitMember(by=node, token=token, member=node, name=row.name, key=key),
        ]
    entries: list[Entry] = []
    for seq, command in enumerate(needed):
        session = entries[0].index if entries else NO_SESSION
        encoded = commands.encode_command(command)
        entries.append(Entry(state.index + 1, found.term + 1, now_ms, session, seq, encoded))
        result = state.apply(entries[-1]).result
        if isinstance(result, Refused | SessionLost):
            raise RecoveryError(f"Cannot convert the node in {paths.data}: {result.reason}")
    return tuple(entries)
