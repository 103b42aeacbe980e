"""Serve operator actions, and the parts of the replicated state that need no cached view."""

import hashlib
import secrets
from functools import partial
from pathlib import Path

from ringrift.node.api import routes
from ringrift.node.api.actions import ActionHandler
from ringrift.node.api.details import build_access_route
from ringrift.node.api.settings import build_settings_view
from ringrift.node.api.tokens import build_tokens_route
from ringrift.node.context import NodeContext
from ringrift.node.data.blobs import BlobError
from ringrift.node.net.peers import Peers
from ringrift.node.service import Service
from ringrift.node.services.environment import EnvironmentMonitor
from ringrift.node.services.replication import ReplicationService
from ringrift.train.base import header
from ringrift.wire.http.requests import RequestError


class ActionService(Service):
    """The routes for actions, settings, tokens, the audit log, permissions and snapshots."""

    def __init__(
        self, node: NodeContext, environment: EnvironmentMonitor, replication: ReplicationService
    ) -> None:
        self._node = node
        self.handler = ActionHandler(
            state=node.state,
            propose=node.propose,
            leadership=lambda: (node.replica.term, node.replica.leader_id),
            node=node.me,
            new_token=None if node.peers is None else partial(_create_token, node.peers),
            settings=node.settings,
            clock=node.clock,
            fetch_size=replication.obtain_file,
            read_architecture=self._read_architecture,
            store_file=self._store_file,
            unreachable=node.dead_nodes,
            query=None if node.peers is None else node.queries.request,
        )
        super().__init__(
            routes=[
                routes.build_actions_route(environment.guard(self.handler.act)),
                routes.build_settings_route(
                    lambda: build_settings_view(node.state(), node.settings)
                ),
                routes.build_audit_route(node.state),
                routes.build_snapshot_route(node.replica.snapshot),
                build_access_route(node.state),
                build_tokens_route(node.state, node.clock),
            ]
        )

    async def _store_file(self, path: Path, sha256: str) -> None:
        try:
            await self._node.blocking(partial(self._node.blobs.copy, path, sha256))
        except (BlobError, OSError) as error:
            raise RequestError(503, f"Cannot copy {path} to the data directory: {error}") from error

    async def _read_architecture(self, sha256: str) -> str | None:
        node = self._node
        return await node.blocking(lambda: header.read_architecture(node.blobs.path(sha256)))


def _create_token(peers: Peers) -> tuple[str, str]:
    """Generate a secret, and return its SHA-256 and the join token that contains it."""
    secret = secrets.token_bytes(32)
    return hashlib.sha256(secret).hexdigest(), peers.build_join_token(secret)
