"""Creates a cluster, or takes a place in one by a token, in an empty data directory.

`ringrift node` then finds an identity there; it is written last, so that whatever is cut short can
be done again.
"""

import datetime as dt
import hashlib
from collections.abc import Callable
from contextlib import closing

import msgspec

from ringrift.node.lifecycle.role_change import prepare_next_boot
from ringrift.node.net import certificates
from ringrift.node.net import credentials as own
from ringrift.node.raft import storage
from ringrift.node.raft.storage import read_vote
from ringrift.node.runtime.directory import Identity, NodePaths, PathError, write_identity
from ringrift.node.runtime.disk import RealDisk, write_atomically
from ringrift.train.base.artifacts import create_directory
from ringrift.wire.decoding import json_decoder
from ringrift.wire.join import JoinReply, JoinRequest, Place, Timing, Token


def require_unused(paths: NodePaths) -> None:
    """Raise `PathError` if the directory belongs to a member, or did until it lost its identity."""
    if paths.identity.exists():
        raise PathError(
            f"{paths.data} already belongs to a cluster. Choose another directory with --data."
        )
    if paths.history.exists():
        raise _missing_identity(paths)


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
            raise _missing_identity(paths)


def _missing_identity(paths: NodePaths) -> PathError:
    return PathError(
        f"{paths.data} holds the data of a node whose identity.json is gone. Put that file back, "
        "or choose another directory with --data."
    )


def joined_with(paths: NodePaths, token: Token) -> bool:
    """Return whether the directory's member was admitted with this token."""
    try:
        return paths.token_hash.read_bytes() == _hash_of(token)
    except OSError:
        return False


def _hash_of(token: Token) -> bytes:
    return hashlib.sha256(token.secret).hexdigest().encode()


def create_cluster(
    paths: NodePaths,
    name: str,
    timing: Timing,
    hex_digits: Callable[[int], str],
    now: dt.datetime,
    keep_root: Callable[[bytes], None],
) -> Identity:
    """Create a cluster whose first voter lives here; returns who that is.

    `keep_root` is given the root's certificate and key (PEM), of which nothing stays here; when it
    raises, nobody lives here. Raises PathError or LogCorruptError when a node has lived
    here.
    """
    disk = RealDisk(paths.log)
    begun = _begun(paths, disk)
    if begun is None:
        begun = f"{name}-{hex_digits(6)}", hex_digits(32)
    identity = Identity(*begun, boot=0, timing=timing)
    credentials, root = own.create_cluster_credentials(identity.node_id, now)
    keep_root(
        certificates.encode_certificates(root.certificate) + certificates.encode_key(root.key)
    )
    own.write(paths.tls, credentials)
    if not storage.is_bootstrapped(disk):
        storage.bootstrap_storage(disk, identity.incarnation, identity.node_id, (identity.node_id,))
    disk.close()
    write_identity(paths, identity)
    return identity


def _begun(paths: NodePaths, disk: RealDisk) -> tuple[str, str] | None:
    """The node and the incarnation that a founding which was cut short has written down."""
    vote = read_vote(disk)
    if vote is None and not storage.is_bootstrapped(disk):
        return None
    if vote is not None and (vote.term, vote.voted_for) == (storage.BOOTSTRAP_TERM, None):
        return vote.node, vote.incarnation
    raise _missing_identity(paths)


def build_join_request(paths: NodePaths, token: Token, name: str) -> JoinRequest:
    """What to ask with; the key is made at the first asking, and kept for the next."""
    create_directory(paths.tls, 0o700)
    path = paths.tls / own.KEY
    if not path.exists():
        own.write_private_file(path, certificates.encode_key(certificates.new_key()))
    request = certificates.create_csr(certificates.read_key(path.read_bytes()), name).decode()
    return JoinRequest(token.secret.hex(), request, name)


def complete_join(paths: NodePaths, token: Token, reply: JoinReply) -> Identity:
    """Settle as who a cluster let in. Raises CertificateError when the answer does not fit."""
    root = certificates.read_certificates(token.root.encode())[0]
    key = certificates.read_key((paths.tls / own.KEY).read_bytes())
    chain = certificates.read_certificates(reply.chain.encode())
    subject = certificates.read_subject(chain[0])
    if subject != certificates.Subject(reply.node, certificates.fingerprint(key.public_key())):
        raise certificates.CertificateError(
            "The cluster answered with somebody else's certificate."
        )
    if reply.incarnation != token.incarnation:
        raise certificates.CertificateError(
            "The token is of another cluster than the one that answered."
        )
    identity = Identity(reply.node, reply.incarnation, 0, reply.role == "voter", reply.timing)
    own.write(paths.tls, own.Credentials(root, key, chain))
    write_atomically(RealDisk(paths.data), paths.seeds.name, [msgspec.json.encode(reply.voters)])
    own.write_private_file(paths.token_hash, _hash_of(token))
    prepare_next_boot(paths, identity)
    return identity


def load_seeds(paths: NodePaths) -> dict[str, tuple[Place, ...]]:
    """Where voters were when this node joined; none for its first node. Raises PathError."""
    try:
        return json_decoder(dict[str, tuple[Place, ...]]).decode(paths.seeds.read_bytes())
    except FileNotFoundError:
        return {}
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise PathError(
            f"{paths.seeds} is damaged ({error}); put it back from a backup, or write "
            '{"VOTER": [["HOST", PORT]]} into it'
        ) from error
