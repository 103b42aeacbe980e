"""Serve a sample of the cluster's recent self-play games.

Jobs save games on their own node (see `wire.game_files`). A node queries other nodes only when a
client requests games, so an unwatched cluster sends no traffic for them.
"""

import math
from collections.abc import Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path

import msgspec
import trio
from msgspec.structs import replace
from starlette.requests import Request
from starlette.responses import Response

from ringrift.base.bounded import open_bounded, read_bounded
from ringrift.engine.config import CONFIGS
from ringrift.node.api.cache import ViewCache
from ringrift.node.context import NodeContext
from ringrift.node.net.access import Access, ApiRoute
from ringrift.node.service import Service
from ringrift.node.worker.workspace import CACHE_DIRECTORY
from ringrift.wire import game_files
from ringrift.wire.game_files import MAX_GAMES_PER_CONFIG, GameFileError
from ringrift.wire.games import GameSummaryView, GamesView
from ringrift.wire.http.requests import RequestError, json_response
from ringrift.wire.views import NodeView

LIST_TOPIC = "games.list"
GET_TOPIC = "games.get"
MAX_QUERIED_PEERS = 12
LIST_TIMEOUT_S = 2.0
LIST_TTL_S = 3.0
MAX_CACHED_GAMES = 8
_MAX_LISTED_GAMES = MAX_GAMES_PER_CONFIG * len(CONFIGS)


def choose_peers(
    me: str, nodes: Iterable[NodeView], playing: Iterable[tuple[str, str]]
) -> list[str]:
    """Choose the peers to query: one for each game configuration, then others that run self-play.

    Args:
        me: This node's ID, which is excluded.
        nodes: The cluster's nodes.
        playing: The (configuration, node ID) of each running self-play job.
    """
    peers = {node.id: node for node in nodes if node.id != me and node.alive and not node.silent}
    jobs = sorted(job for job in playing if job[1] in peers)
    per_config = dict(reversed(jobs)).values()  # The lowest ID keeps the choice stable.
    idle = sorted(it.id for it in peers.values() if it.kinds is None or "selfplay" in it.kinds)
    ranked = dict.fromkeys([*per_config, *(node for _, node in jobs), *idle])
    return list(ranked)[:MAX_QUERIED_PEERS]


def select_newest(games: Iterable[GameSummaryView]) -> tuple[GameSummaryView, ...]:
    """Return the newest games of each configuration, newest first."""
    selected: list[GameSummaryView] = []
    counts: dict[str, int] = {}
    for game in sorted(games, key=lambda game: game.at, reverse=True):
        counts[game.config] = counts.get(game.config, 0) + 1
        if counts[game.config] <= MAX_GAMES_PER_CONFIG:
            selected.append(game)
    return tuple(selected)


def read_summary_lines(directory: Path) -> bytes:
    """Return the first line of each saved game's file."""
    lines: list[bytes] = []
    for files in game_files.list_game_files(directory).values():
        for _, path in files[:MAX_GAMES_PER_CONFIG]:
            # A job may delete the file at any time.
            with suppress(OSError), open_bounded(path, game_files.MAX_FILE_BYTES) as file:
                lines.append(file.readline(game_files.MAX_SUMMARY_BYTES).rstrip(b"\n"))
    return b"\n".join(lines)


def parse_summary_lines(response: bytes) -> list[GameSummaryView]:
    """Decode a node's untrusted list of games, skipping invalid and repeated entries."""
    summaries: dict[str, GameSummaryView] = {}
    for line in response.split(b"\n", _MAX_LISTED_GAMES)[:_MAX_LISTED_GAMES]:
        with suppress(GameFileError):
            summary = game_files.decode_summary(line)
            summaries[summary.id] = summary
    return list(summaries.values())


class GameService(Service):
    """The routes and peer queries for recent games. A game's ID is `<node ID>:<file name>`."""

    def __init__(self, node: NodeContext, views: ViewCache) -> None:
        self._node = node
        self._views = views
        self._directory = node.paths.work / CACHE_DIRECTORY / game_files.DIRECTORY
        self._list_lock = trio.Lock()
        self._listed_at = -math.inf
        self._listing = GamesView(())
        self._games: dict[str, bytes] = {}
        node.queries.register(LIST_TOPIC, self._handle_list_query)
        node.queries.register(GET_TOPIC, self._handle_get_query)

        async def games(request: Request) -> Response:
            """Return a sample of the cluster's recent self-play games as a `GamesView`."""
            return json_response(await self.list_games())

        async def game(request: Request) -> Response:
            """Return a recent self-play game, with its moves and win estimates, as a `GameView`."""
            body = await self.fetch_game(request.path_params["id"])
            return Response(body, media_type="application/json")

        super().__init__(
            routes=[
                ApiRoute("GET", "/games", games, Access.LOOPBACK),
                ApiRoute("GET", "/games/{id}", game, Access.LOOPBACK),
            ]
        )

    async def list_games(self) -> GamesView:
        """Return recent games from this node and some of its peers."""
        async with self._list_lock:  # Concurrent requests share one round of queries.
            if self._node.clock.now() - self._listed_at >= LIST_TTL_S:
                self._listing = await self._collect_summaries()
                self._listed_at = self._node.clock.now()
            return self._listing

    async def fetch_game(self, game_id: str) -> bytes:
        """Return a game as a JSON `GameView`.

        Raises:
            RequestError: The ID is invalid (400), the game or its node no longer exists (404), the
                game is invalid (502), or the query failed.
        """
        if (cached := self._games.get(game_id)) is not None:
            return cached
        node, _, name = game_id.rpartition(":")
        if not game_files.NAME_PATTERN.fullmatch(name):
            message = f"Invalid game ID {game_id[:100]!r}: expected an ID from GET /games"
            raise RequestError(400, message)
        if node not in self._node.state().members.rows:
            raise RequestError(404, f"Unknown node {node[:100]!r}; list games with GET /games")
        content = await self._node.queries.request(node, GET_TOPIC, name.encode())
        try:
            game = await self._node.blocking(partial(game_files.decode_game, content))
            if game.summary.id != name:
                raise GameFileError("it is not the requested game")
        except GameFileError as error:
            raise RequestError(502, f"Node {node} returned an invalid game: {error}") from error
        body = msgspec.json.encode(replace(game, summary=self._complete(game.summary, node)))
        self._games[game_id] = body
        if len(self._games) > MAX_CACHED_GAMES:
            del self._games[next(iter(self._games))]
        return body

    async def _collect_summaries(self) -> GamesView:
        status = self._views.status
        peers = choose_peers(
            self._node.me, () if status is None else status.nodes, self._list_playing()
        )
        nodes = [self._node.me, *peers]
        found: dict[str, list[GameSummaryView]] = {}

        async def query(node: str) -> None:
            with suppress(RequestError):
                response = await self._node.queries.request(node, LIST_TOPIC, b"")
                summaries = await self._node.blocking(partial(parse_summary_lines, response))
                found[node] = [self._complete(summary, node) for summary in summaries]

        with self._node.clock.move_on_after(LIST_TIMEOUT_S):
            async with trio.open_nursery() as nursery:
                for node in nodes:
                    nursery.start_soon(query, node)
        return GamesView(
            games=select_newest(game for node in nodes for game in found.get(node, ())),
            unavailable=tuple(node for node in nodes if node not in found),
        )

    def _list_playing(self) -> set[tuple[str, str]]:
        return {(config, node) for node, config in self._node.state().work.selfplay_claims}

    def _complete(self, summary: GameSummaryView, node: str) -> GameSummaryView:
        """Add the facts that a job does not know: its node and the model's generation."""
        model = self._node.state().models.rows.get(summary.model or "")
        return replace(
            summary,
            id=f"{node}:{summary.id}",
            node=node,
            at=min(summary.at, self._node.clock.wall_ms() / 1000),
            player=summary.player if model is None else f"generation {model.generation}",
        )

    async def _handle_list_query(self, body: bytes) -> bytes:
        return await self._node.blocking(partial(read_summary_lines, self._directory))

    async def _handle_get_query(self, body: bytes) -> bytes:
        name = body[:100].decode(errors="replace")
        if not game_files.NAME_PATTERN.fullmatch(name):
            raise RequestError(400, f"Invalid game name {name!r}")
        path = self._directory / name
        try:
            return await self._node.blocking(partial(read_bounded, path, game_files.MAX_FILE_BYTES))
        except FileNotFoundError:
            message = f"Node {self._node.me} no longer has game {name}; list games with GET /games"
            raise RequestError(404, message) from None
        except OSError as error:
            message = f"Node {self._node.me} cannot read game {name}: {error.strerror}"
            raise RequestError(500, message) from error
