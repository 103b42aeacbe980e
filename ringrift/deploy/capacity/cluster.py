"""What the autoscaler reads from and requests of the cluster."""

import hashlib
from typing import Final, NamedTuple, Protocol

from ringrift.client import Client, ClientError, InvalidResponseError
from ringrift.deploy.capacity.policy import ClusterSnapshot, Worker
from ringrift.registry.connection.failover import NodeConnection
from ringrift.wire.actions import CreateToken, RevokeToken, SetNodeMode
from ringrift.wire.join import read_token
from ringrift.wire.views import StatusView

TOKEN_LIFETIME_S: Final = 7 * 86_400
"""Long enough for a job that waits in a busy Slurm queue. Unused tokens are revoked earlier."""


class JoinToken(NamedTuple):
    """A join token's public ID and its secret text."""

    id: str
    text: str


class Cluster(Protocol):
    """The cluster that a pool's workers join. Every method can raise `ClientError`."""

    def observe(self) -> ClusterSnapshot:
        """Return a current view. A node without a leader is an error."""
        ...

    def create_token(self) -> JoinToken:
        """Create a token that admits one ephemeral worker."""
        ...

    def revoke_token(self, token_id: str) -> None:
        """Revoke an unused token."""
        ...

    def drain(self, node: str) -> None:
        """Ask a node to submit its results and replicate its files."""
        ...


class ClusterConnection:
    """A `Cluster` that connects to a node on first use. Use a new one for each round."""

    def __init__(self, connection: NodeConnection) -> None:
        self._connection = connection

    @property
    def client(self) -> Client:
        """The node's client. Raises `ClientError` if no node is available."""
        return self._connection.connect()

    def close(self) -> None:
        """Close the connection, if there is one."""
        self._connection.close()

    def observe(self) -> ClusterSnapshot:
        return build_snapshot(read_current_status(self.client))

    def create_token(self) -> JoinToken:
        request = CreateToken(role="node", lifetime_s=TOKEN_LIFETIME_S, ephemeral=True)
        text = self.client.act(request).token
        if text is None:
            raise InvalidResponseError("The node did not return a join token.")
        return JoinToken(hashlib.sha256(read_token(text).secret).hexdigest(), text)

    def revoke_token(self, token_id: str) -> None:
        self.client.act(RevokeToken(token=token_id))

    def drain(self, node: str) -> None:
        self.client.act(SetNodeMode(node=node, mode="draining"))


def read_current_status(client: Client) -> StatusView:
    """Return a node's status, or raise `ClientError` if its view of the members may be outdated."""
    status = client.status(watch=False)
    if status.leader_id is None or not status.voter_quorum_ok:
        raise ClientError(f"{status.name} has no leader.")
    if status.readiness not in ("ready", None):
        raise ClientError(f"{status.name} is not ready: {status.readiness}.")
    return status


def build_snapshot(status: StatusView) -> ClusterSnapshot:
    """Extract what the policy needs from a node's status."""
    nodes = {node.id: node for node in status.nodes}
    has_gpu = {node: peer.has_gpu for node, peer in (status.peers or {}).items()}
    workers: dict[str, Worker] = {}
    # If members share an instance ID, a voter or else a live member comes last and wins.
    for member in sorted(status.members, key=lambda m: (m.role == "voter", m.alive is True)):
        if member.instance_id is not None:
            node = nodes.get(member.id)
            workers[member.instance_id] = Worker(
                node=member.id,
                is_voter=member.votes or member.role == "voter",
                is_alive=node is not None and node.alive is True,
                is_busy=node is not None and node.items > 0,
                mode="active" if node is None else node.mode,
                has_gpu=has_gpu.get(member.id),
            )
    is_paused = all(config.mode == "paused" for config in status.configs)
    return ClusterSnapshot(status.cluster, workers, is_paused)
