"""Serve the list of join tokens."""

from collections.abc import Callable

from starlette.requests import Request
from starlette.responses import Response

from ringrift.base.clock import Clock
from ringrift.cluster.state.state import ClusterState
from ringrift.node.net.access import Access, ApiRoute
from ringrift.wire.http.requests import json_response
from ringrift.wire.token_views import TOKEN_ID_LENGTH, TokensView, TokenView


def build_tokens_view(state: ClusterState, now_ms: int) -> TokensView:
    """Return the unexpired tokens."""
    views = (
        TokenView(
            id=digest[:TOKEN_ID_LENGTH],
            role=row.role,
            reusable=row.reusable,
            ephemeral=row.ephemeral is True,
            uses=row.uses or int(row.used is not None),
            created_at=row.created_at_ms / 1000,
            expires_at=row.expires_at_ms / 1000,
        )
        for digest, row in state.tokens.rows.items()
        if row.expires_at_ms > now_ms
    )
    return TokensView(tokens=tuple(sorted(views, key=lambda view: view.created_at)))


def build_tokens_route(state: Callable[[], ClusterState], clock: Clock) -> ApiRoute:
    """Return the route for `GET /tokens`."""

    async def tokens(request: Request) -> Response:
        """Return the unexpired join tokens as a `TokensView`, without their secrets."""
        return json_response(build_tokens_view(state(), clock.wall_ms()))

    return ApiRoute("GET", "/tokens", tokens, Access.MEMBER)
