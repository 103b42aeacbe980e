"""The table of checks. IDs, families and names appear in `--json` output and must not change."""

from collections.abc import Callable
from dataclasses import dataclass

from ringrift.doctor import (
    answers,
    cluster,
    credentials,
    discovery,
    engine,
    gpu,
    health,
    machine,
    network,
    node,
    ports,
    service,
    settings,
    storage,
)
from ringrift.doctor.check import Finding
from ringrift.doctor.context import Context


@dataclass(frozen=True, slots=True)
class CheckSpec:
    """The definition of a check.

    Attributes:
        id: The name that reports show and the command line accepts.
        family: The group that it belongs to.
        name: Its `name` in JSON, which differs from `id` for checks that predate IDs.
        description: One line that states what it verifies.
        run: Performs the check.
        remote: Whether it also runs with `--url`.
    """

    id: str
    family: str
    name: str
    description: str
    run: Callable[[Context], Finding]
    remote: bool = False


def _check_kernel_cache(context: Context) -> Finding:
    def needs_all() -> bool:
        # A running node compiles each kernel group when a job first needs it.
        runs_jobs = bool(context.require_settings().worker.kinds)
        return runs_jobs and not context.holds_user_credentials and context.status is None

    fix = context.format_command("doctor", "--fix")
    return engine.check_kernel_cache(
        context.data, context.probe_engine_last, needs_all=needs_all, fix=fix
    )


CHECKS = (
    CheckSpec(
        "torch",
        "torch",
        "computes",
        "PyTorch computes correctly and can use the GPUs.",
        lambda _: machine.check_torch(),
    ),
    CheckSpec(
        "gpu",
        "torch",
        "gpu",
        "Each GPU's results match the CPU's. Also compares self-play with and without the GPUs.",
        gpu.check_self_test,
    ),
    CheckSpec(
        "answers",
        "torch",
        "answers",
        "Small real jobs of each kind reproduce the stored answers, as in a worker's own check.",
        answers.check_known_answers,
    ),
    CheckSpec(
        "shared-memory",
        "torch",
        "shared-memory",
        "`/dev/shm` is large enough for multi-GPU training.",
        lambda _: gpu.check_shared_memory(),
    ),
    CheckSpec(
        "python",
        "python",
        "version",
        "Python is version 3.14 or 3.15.",
        lambda _: machine.check_python(),
    ),
    CheckSpec(
        "packages",
        "python",
        "packages",
        "All dependencies are installed, with their pinned versions.",
        lambda _: machine.check_packages(),
    ),
    CheckSpec(
        "cpu", "machine", "processor", "The CPU is not overloaded.", lambda _: machine.check_cpu()
    ),
    CheckSpec(
        "memory",
        "machine",
        "free memory",
        "There is enough free memory for a node and its jobs.",
        lambda _: machine.check_memory(),
    ),
    CheckSpec(
        "disk",
        "machine",
        "free disk",
        "There is enough free disk space for the data directory.",
        lambda context: machine.check_disk(
            context.data, context.require_settings().node.disk_floor_bytes
        ),
    ),
    CheckSpec(
        "cache-directory",
        "machine",
        "caches",
        "A persistent cache directory is writable.",
        lambda context: machine.check_cache(context.data),
    ),
    CheckSpec(
        "kernel-cache",
        "engine",
        "kernel-cache",
        "The compiled kernels are complete and intact.",
        _check_kernel_cache,
    ),
    CheckSpec(
        "golden-games",
        "engine",
        "golden games",
        "The engine replays reference games exactly.",
        lambda context: engine.check_golden_games(context.probe_engine),
    ),
    CheckSpec(
        "data-directory",
        "data",
        "directory",
        "Only this user can write to the data directory.",
        lambda context: node.check_directory(context.data),
    ),
    CheckSpec(
        "socket-path",
        "data",
        "socket path",
        "The path of the Unix socket is short enough.",
        lambda context: node.check_socket_path(context.data),
    ),
    CheckSpec(
        "socket",
        "data",
        "socket",
        "The Unix socket accepts connections or can be replaced.",
        lambda context: node.check_socket(context.data),
    ),
    CheckSpec(
        "raft-log",
        "data",
        "log",
        "The Raft log is intact.",
        lambda context: node.check_raft_log(context.data),
    ),
    CheckSpec(
        "credentials",
        "data",
        "credentials",
        "This machine's certificates are valid and match their keys.",
        credentials.check_credentials,
        remote=True,
    ),
    CheckSpec(
        "key-permissions",
        "data",
        "key-permissions",
        "Only their owner can access the private keys.",
        credentials.check_key_permissions,
        remote=True,
    ),
    CheckSpec(
        "proxy",
        "network",
        "proxy",
        "This machine's proxy accepts connections.",
        network.check_proxy,
        remote=True,
    ),
    CheckSpec(
        "tailscale",
        "network",
        "tailscale",
        "Tailscale is connected and usable, and its key is valid.",
        discovery.check_tailscale,
    ),
    CheckSpec(
        "mdns",
        "network",
        "mdns",
        "The node can discover peers with mDNS.",
        discovery.check_mdns,
        remote=True,
    ),
    CheckSpec(
        "voters",
        "network",
        "voters",
        "This machine can connect to every voter.",
        network.check_voters,
        remote=True,
    ),
    CheckSpec(
        "inbound",
        "network",
        "inbound",
        "Peers can reach the node and the voters; others may use relays.",
        network.check_inbound,
        remote=True,
    ),
    CheckSpec(
        "profile",
        "node",
        "profile",
        "The profile and the RINGRIFT_ variables are valid.",
        settings.check_profile,
    ),
    CheckSpec(
        "settings",
        "node",
        "settings",
        "The profile, variables and cluster settings do not conflict.",
        settings.check_conflicts,
        remote=True,
    ),
    CheckSpec(
        "status-port",
        "node",
        "port of the status page",
        "The status port is free or held by this node.",
        ports.check_status_port,
    ),
    CheckSpec(
        "sentinel-port",
        "node",
        "port of the sentinel",
        "The sentinel port is free or held by this node.",
        ports.check_sentinel_port,
    ),
    CheckSpec(
        "peer-port",
        "node",
        "peer-port",
        "The peer port is free or held by this node.",
        ports.check_peer_port,
    ),
    CheckSpec(
        "health",
        "node",
        "health",
        "The node responds, is healthy and has a quorum.",
        health.check_health,
        remote=True,
    ),
    CheckSpec(
        "model-size",
        "node",
        "network for its cards",
        "No setting keeps a node with GPUs from training a larger model.",
        health.check_architecture,
        remote=True,
    ),
    CheckSpec(
        "sentinel",
        "node",
        "sentinel",
        "The sentinel's node responds and has not crashed recently.",
        ports.check_sentinel,
    ),
    CheckSpec(
        "reboot",
        "node",
        "reboot",
        "A service starts this cluster member after a reboot.",
        service.check_reboot,
    ),
    CheckSpec(
        "certificates",
        "cluster",
        "certificates",
        "Nodes renew their certificates in time.",
        cluster.check_certificates,
        remote=True,
    ),
    CheckSpec(
        "signers",
        "cluster",
        "signers",
        "At least two voters can sign certificates, and one of them is up.",
        cluster.check_signers,
        remote=True,
    ),
    CheckSpec(
        "clocks",
        "cluster",
        "clocks",
        "All clocks agree within a minute.",
        cluster.check_clocks,
        remote=True,
    ),
    CheckSpec(
        "versions",
        "cluster",
        "versions",
        "All nodes run one build and support the state format.",
        cluster.check_versions,
        remote=True,
    ),
    CheckSpec(
        "workers",
        "cluster",
        "workers",
        "A live node accepts each kind of work.",
        cluster.check_workers,
        remote=True,
    ),
    CheckSpec(
        "replicas",
        "cluster",
        "replicas",
        "Games and models have enough reachable replicas.",
        storage.check_replicas,
        remote=True,
    ),
    CheckSpec(
        "backups",
        "cluster",
        "backups",
        "Backups are configured and recent.",
        storage.check_backups,
        remote=True,
    ),
    CheckSpec(
        "problems",
        "node",
        "problems of the cluster",
        "The cluster reports no problem that other checks missed.",
        health.check_problems,
        remote=True,
    ),
)
"""All checks in report order."""
