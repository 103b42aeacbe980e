"""Initialize an empty data directory by creating a cluster or joining one with a token.

The identity is written last, so an interrupted attempt can be repeated.
"""

import datetime as dt
import hashlib
from collections.abc import Callable
from contextlib import closing

from ringrift.base.disk import RealDisk
from ringrift.base.writing import create_directory, write_private_file
from ringrift.node.lifecycle.role_change import prepare_next_boot
from ringrift.node.lifecycle.root_key import encode_root
from ringrift.node.lifecycle.seeds import save_seeds
from ringrift.node.net import credentials as own
from ringrift.node.raft import storage
from ringrift.node.raft.storage import read_vote
from ringrift.settings.directory import Identity, NodePaths, PathError, write_identity
from ringrift.settings.location.join_addresses import save_join_address
from ringrift.wire import certificates
from ringrift.wire.join import JoinReply, JoinRequest, Place, Timing, Token


def require_unused(paths: NodePaths) -> None:
    """Raise `PathError` if the directory contains a member's identity or history database."""
    if paths.identity.exists():
        raise PathError(
            f"{paths.data} already belongs to a cluster. Run `ringrift leave` first, or choose "
            "another directory with --data."
        )
    if paths.history.exists():
        raise _build_missing_identity_error(paths)


def prepare_to_join(paths: NodePaths) -> None:
    """Check that the directory is unused and undo an interrupted join. Raises `PathError`."""
    require_unused(paths)
    if not paths.log.exists():
        return
    with closing(RealDisk(paths.log)) as disk:
        vote = read_vote(disk)
        if vote is not None and vote.term == 0:  # written by `complete_join` and never used
            disk.remove(storage.VOTE_FILE)
        if storage.is_bootstrapped(disk):
            raise _build_missing_identity_error(paths)


def _build_missing_identity_error(paths: NodePaths) -> PathError:
    return PathError(
        f"{paths.data} holds the data of a node whose identity.json is missing. Restore that file, "
        "or choose another directory with --data."
    )


def has_joined_with_token(paths: NodePaths, token: Token) -> bool:
    """Return whether the directory's member was admitted with this token."""
    try:
        return paths.token_hash.read_bytes() == _hash_token(token)
    except OSError:
        return False


def _hash_token(token: Token) -> bytes:
    return hashlib.sha256(token.secret).hexdigest().encode()


def create_cluster(
    paths: NodePaths,
    name: str,
    timing: Timing,
    hex_digits: Callable[[int], str],
    now: dt.datetime,
    keep_root: Callable[[bytes], None],
    root: certificates.Authority | None = None,
) -> Identity:
    """Create a cluster with this node as its first voter, and return the node's identity.

    `keep_root` must save the root certificate and key (PEM), because the node does not store the
    key. If it raises, no node is created. `root` is the key that an interrupted attempt saved.
    Raises `PathError` or `LogCorruptError` if the directory was used before.
    """
    disk = RealDisk(paths.log)
    ids = _read_interrupted_ids(paths, disk)
    if ids is None:
        ids = f"{name}-{hex_digits(6)}", hex_digits(32)
    identity = Identity(*ids, boot=0, timing=timing)
    credentials, root = own.create_cluster_credentials(identity.node_id, now, root)
    keep_root(encode_root(root))
    own.write(paths.tls, credentials)
    if not storage.is_bootstrapped(disk):
        storage.bootstrap_storage(
            disk, identity.incarnation, identity.node_id, (identity.node_id,), timing=timing
        )
    disk.close()
    write_identity(paths, identity)
    return identity


def _read_interrupted_ids(paths: NodePaths, disk: RealDisk) -> tuple[str, str] | None:
    """Return the node ID and cluster ID left by an interrupted `create_cluster`, if any."""
    vote = read_vote(disk)
    if vote is None and not storage.is_bootstrapped(disk):
        return None
    if vote is not None and (vote.term, vote.voted_for) == (storage.BOOTSTRAP_TERM, None):
        return vote.node, vote.incarnation
    raise _build_missing_identity_error(paths)


def discard_unused_key(paths: NodePaths) -> None:
    """Delete the key of an earlier attempt to join, unless it belongs to a complete member."""
    if not (paths.identity.exists() and (paths.tls / own.CHAIN).exists()):
        (paths.tls / own.CHAIN).unlink(missing_ok=True)
        (paths.tls / own.KEY).unlink(missing_ok=True)


def build_join_request(paths: NodePaths, token: Token, name: str) -> JoinRequest:
    """Build a join request. The private key is generated once and reused for retries."""
    create_directory(paths.tls, 0o700)
    path = paths.tls / own.KEY
    if not path.exists():
        write_private_file(path, certificates.encode_key(certificates.generate_key()))
    request = certificates.create_csr(certificates.read_key(path.read_bytes()), name).decode()
    return JoinRequest(token.secret.hex(), request, name)


def complete_join(
    paths: NodePaths, token: Token, reply: JoinReply, at: Place | None = None
) -> Identity:
    """Store the identity and credentials from a join reply, and the address that the user gave.

    Raises `CertificateError` if the reply does not match the node's key or the token.
    """
    root = certificates.read_certificates(token.root.encode())[0]
    key = certificates.read_key((paths.tls / own.KEY).read_bytes())
    chain = certificates.read_certificates(reply.chain.encode())
    subject = certificates.read_subject(chain[0])
    if subject != certificates.Subject(reply.node, certificates.fingerprint(key.public_key())):
        raise certificates.CertificateError(
            "The cluster returned a certificate for a different node or key."
        )
    if reply.incarnation != token.incarnation:
        raise certificates.CertificateError(
            "The token belongs to another cluster, not the one that responded."
        )
    identity = Identity(reply.node, reply.incarnation, 0, reply.role == "voter", reply.timing)
    own.write(paths.tls, own.Credentials(root, key, chain))
    save_seeds(paths, reply.voters)
    if at is not None:
        save_join_address(paths, at)
    write_private_file(paths.token_hash, _hash_token(token))
    prepare_next_boot(paths, identity)
    return identity
