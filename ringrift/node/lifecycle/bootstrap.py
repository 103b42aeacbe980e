"""Open a node's resources: its data directory, identity, peers, replica and history.

Startup checks run here, before any background loop, and are ordered so that a rejected start
leaves the node's data unchanged.
"""

import dataclasses
import errno
import os
import random
import secrets
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial

import structlog
from msgspec import UNSET
from msgspec.structs import replace

from ringrift.base.clock import BlockingRunner, Clock, ThreadRunner
from ringrift.base.limits import raise_open_file_limit
from ringrift.base.listen import is_local_address, list_listen_addresses
from ringrift.base.lock import DirectoryLock
from ringrift.cluster.circuits import CircuitBreakers
from ringrift.cluster.state.formats import FormatError
from ringrift.cluster.state.members import Boot, Reach
from ringrift.cluster.state.snapshot import SnapshotError
from ringrift.node.data.blobs import BlobStore
from ringrift.node.data.history import History, open_history
from ringrift.node.lifecycle import creation_guard
from ringrift.node.lifecycle.cluster_switch import finish_cluster_switch
from ringrift.node.lifecycle.convert import finish_conversion
from ringrift.node.lifecycle.member import build_boot, node_name
from ringrift.node.lifecycle.options import Options
from ringrift.node.lifecycle.recovery import RecoveryError
from ringrift.node.lifecycle.seeds import load_seeds
from ringrift.node.membership.addresses import InvalidSeedError
from ringrift.node.net import credentials as own
from ringrift.node.net.peers import NodeAddress, Peers
from ringrift.node.net.server import BindError, bind
from ringrift.node.raft.log import LogCorruptError
from ringrift.node.raft.observer import Observer
from ringrift.node.raft.timing import TIMINGS
from ringrift.node.raft.voter import NullTransport, Voter
from ringrift.node.runtime.guarded_disk import GuardedDisk
from ringrift.node.runtime.known_secrets import find_node_secrets
from ringrift.settings.directory import (
    Identity,
    NodePaths,
    PathError,
    lock_data_directory,
    note_profile_change,
    save_profile_name,
    start_next_boot,
)
from ringrift.settings.logs.setup import logging_to
from ringrift.settings.schema import Settings, SettingsError
from ringrift.wire.certificates import CertificateError, is_node_certificate
from ringrift.wire.join import TOKEN_VARIABLE
from ringrift.wire.redaction import REDACTOR

log: structlog.stdlib.BoundLogger = structlog.get_logger("node")


@dataclass(frozen=True, slots=True)
class Bootstrap:
    """The resources shared by a node's components.

    Attributes:
        boot: The version, capabilities and addresses that the node advertises.
        peers: The peer connections, or None on a standalone node.
        log_error: The Raft log error that forced a voter to start as an observer, if any.
    """

    options: Options
    identity: Identity
    boot: Boot
    peers: Peers | None
    replica: Voter | Observer
    log_error: str
    history: History
    blobs: BlobStore
    clock: Clock
    circuits: CircuitBreakers
    lock: DirectoryLock
    log_disk: GuardedDisk | None
    blocking: BlockingRunner = field(default_factory=partial(ThreadRunner, 4))
    bulk: BlockingRunner = field(default_factory=partial(ThreadRunner, 4))

    @property
    def settings(self) -> Settings:
        """The settings loaded at startup."""
        return self.options.settings

    @property
    def paths(self) -> NodePaths:
        """The paths in the data directory."""
        return self.options.paths


STARTUP_ERRORS = (
    SettingsError,
    PathError,
    BindError,
    LogCorruptError,
    SnapshotError,
    FormatError,
    CertificateError,
    InvalidSeedError,
    RecoveryError,
)
"""Errors that prevent a start. Their messages are shown to users."""


async def bootstrap(options: Options, stack: ExitStack, clock: Clock) -> Bootstrap:
    """Open the node's resources and register their cleanup on `stack`.

    Raises `DiskFullError` or one of `STARTUP_ERRORS`.
    """
    settings, paths = options.settings, options.paths
    REDACTOR.add_secrets(find_node_secrets(paths, settings))
    os.environ.pop(TOKEN_VARIABLE, None)  # jobs must not inherit the secret
    raise_open_file_limit()
    restarted = bool(options.previous_exit)
    if not options.embedded:
        creation_guard.check_identity(paths, restarted=restarted)
    lock = stack.enter_context(lock_data_directory(paths))
    finish_cluster_switch(paths)
    finish_conversion(paths, clock.wall_ms())
    stack.enter_context(
        logging_to(paths.logs, settings.node.log_level, stderr=not options.embedded)
    )
    http_port = settings.http.port + options.port_offset
    if not options.embedded and not is_local_address(settings.http.listen):
        log.warning(
            "monitoring routes are exposed without authentication",
            listen=settings.http.listen,
            port=http_port,
        )
    credentials = own.read(paths.tls)
    if credentials is not None and not is_node_certificate(credentials.chain[0]):
        raise PathError(
            f"{paths.data} holds the user credentials of {credentials.subject.node}; choose "
            "another directory for the node with --data"
        )
    standalone = credentials is None and not options.embedded
    is_new = standalone and creation_guard.check_standalone(paths, restarted=restarted)
    if is_new:
        # A node on this port suggests a mistaken `--data`, so do not create a second cluster.
        # An existing node starts without its monitoring ports, and retries them.
        bind(list_listen_addresses(settings.http.listen)[0], http_port).close()
    log_thread = ThreadRunner(1)
    port = settings.peers.port + options.port_offset
    address = await log_thread(partial(NodeAddress.from_settings, settings.peers, port))
    if credentials is not None and address.reach.inbound:
        _check_peer_port(address)
    identity = start_next_boot(paths, node_name(settings), random_hex)
    if options.profile is not None:
        save_profile_name(paths, options.profile)
        options = dataclasses.replace(options, settings=note_profile_change(paths, settings))
    peers, circuits = None, CircuitBreakers()
    if credentials is not None:
        contexts = await log_thread(credentials.create_tls_contexts)
        peers = Peers(identity, credentials, contexts, load_seeds(paths), address, clock, circuits)
    disk = GuardedDisk(paths.log) if peers is None or identity.votes else None
    replica, log_error = await _open_replica(disk, identity, peers, clock, log_thread)
    if standalone and not replica.state.members.is_open:
        raise creation_guard.build_missing_credentials_error(paths)
    if is_new:
        log.warning("created a new cluster", cluster=identity.incarnation, data=str(paths.data))
    history = await log_thread(partial(open_history, paths.history))
    stack.callback(history.close)
    reach = Reach() if peers is None else address.reach
    # GPU detection is too slow to run on the event loop.
    boot = await log_thread(partial(build_boot, settings, identity.boot, reach))
    boot = replace(boot, after=options.previous_exit or UNSET)
    blobs = BlobStore(paths.blobs)
    return Bootstrap(
        options,
        identity,
        boot,
        peers,
        replica,
        log_error,
        history,
        blobs,
        clock,
        circuits,
        lock,
        None if log_error else disk,
    )


def _check_peer_port(address: NodeAddress) -> None:
    """Raise `BindError` unless the port is usable, or only its address is still missing."""
    try:
        bind(address.listen, address.port).close()
    except BindError as error:
        if getattr(error.__cause__, "errno", None) != errno.EADDRNOTAVAIL:
            raise


async def _open_replica(
    disk: GuardedDisk | None,
    identity: Identity,
    peers: Peers | None,
    clock: Clock,
    log_thread: BlockingRunner,
) -> tuple[Voter | Observer, str]:
    """Open a voter or observer replica, and return it with the Raft log error, if any.

    A cluster member with a corrupt log starts as an observer, because its peers have the committed
    entries. A standalone node raises `LogCorruptError` instead.
    """
    timing, log_error = TIMINGS[identity.timing], ""
    if disk is not None:
        try:
            return await Voter.open(
                disk,
                clock,
                log_thread,
                random.Random(secrets.randbits(64)),
                NullTransport() if peers is None else peers.router,
                timing,
                node_id=identity.node_id,
                cluster_id=identity.incarnation,
                # A member's log is created with its credentials. A lost log must not be recreated.
                initial_voters=(identity.node_id,) if peers is None else (),
            ), log_error
        except LogCorruptError as error:
            if peers is None:
                raise
            log_error = str(error)
            log.error("the Raft log is damaged; starting as an observer", reason=log_error)
    return Observer(identity.incarnation, clock, timing.leader_timeout), log_error


def random_hex(count: int) -> str:
    """Return `count` random hex digits."""
    return secrets.token_hex((count + 1) // 2)[:count]
