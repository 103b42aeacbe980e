"""A match player that requests its moves from a move server or from the web game's AI service."""

import os
from collections.abc import Sequence
from contextlib import closing, suppress
from typing import Any

import httpx
import numpy as np

from ringrift.engine.game import Game
from ringrift.engine.kernels import new_scratch
from ringrift.engine.notation import format_legal_moves
from ringrift.engine.rng import randbelow, seed_rng
from ringrift.engine.state import PART, Tables, new_state
from ringrift.settings.variables import SERVE_TOKEN_VARIABLE
from ringrift.train.games.player import Position
from ringrift.train.games.web_requests import REQUESTED_PHASES, read_move, write_request

WEB_ROUTE = "/ai/move"
NATIVE_ROUTE = "/move"
REQUEST_TIMEOUT_S = 60.0
MAX_CONSECUTIVE_REJECTIONS = 10
"""A server that fails this often is broken, and random moves would only flatter its opponent."""


class ServerError(ValueError):
    """A server cannot play the match."""


class _RejectedReplyError(Exception):
    """A reply has no legal move."""


def parse_server_url(text: str) -> tuple[httpx.URL, dict[str, object]]:
    """Return the URL to post to, and the fields that its query adds to each request.

    Raises:
        ServerError: The URL is invalid.
    """
    try:
        url = httpx.URL(text)
    except httpx.InvalidURL as error:
        raise ServerError(f"Invalid URL: {error}.") from error
    if url.userinfo:
        raise ServerError(
            f"The URL must not contain credentials. Set {SERVE_TOKEN_VARIABLE} instead."
        )
    path = url.path.rstrip("/") or NATIVE_ROUTE
    if not url.host or not path.endswith(NATIVE_ROUTE):
        raise ServerError(
            f"Invalid URL {text}: expected http://HOST:PORT{NATIVE_ROUTE} for `ringrift serve`, or "
            f"http://HOST:PORT{WEB_ROUTE} for the web game's AI service."
        )
    fields: dict[str, object] = dict(url.params)
    for name, value in url.params.items():
        with suppress(ValueError):
            fields[name] = int(value)
    return url.copy_with(path=path, query=None), fields


class ServerPlayer:
    """A player behind a URL. Like the web game, it replaces an unusable reply with a random move.

    Attributes:
        rejected: The number of unusable replies.
        first_rejection: The reason for the first one.
    """

    def __init__(self, tables: Tables, url: str) -> None:
        self._tables = tables
        self._scratch = new_scratch(tables)
        self._url, self._fields = parse_server_url(url)
        self._is_web = self._url.path.endswith(WEB_ROUTE)
        token = None if self._is_web else os.environ.get(SERVE_TOKEN_VARIABLE)
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        self._client = httpx.Client(timeout=REQUEST_TIMEOUT_S, headers=headers, trust_env=False)
        self._consecutive_rejections = 0
        self.rejected = 0
        self.first_rejection = ""

    def close(self) -> None:
        self._client.close()

    def check(self) -> None:
        """Raise `ServerError` unless the server returns a legal first move."""
        state = new_state(self._tables)
        try:
            self._request_move(Position(state, np.zeros(0, np.int64), seed_rng(0)))
        except _RejectedReplyError as error:
            raise ServerError(f"{self._url} returned no legal move: {error}") from error

    def choose(self, positions: Sequence[Position]) -> list[int]:
        """Return a move for each position. Raises `ServerError` if the server stops working."""
        return list(map(self._choose_move, positions))

    def _choose_move(self, position: Position) -> int:
        try:
            move = self._request_move(position)
        except _RejectedReplyError as error:
            self.rejected += 1
            self.first_rejection = self.first_rejection or str(error)
            self._consecutive_rejections += 1
            if self._consecutive_rejections >= MAX_CONSECUTIVE_REJECTIONS:
                raise ServerError(f"{self._url} stopped returning legal moves: {error}") from error
            return int(position.legal[randbelow(position.rng, len(position.legal))])
        self._consecutive_rejections = 0
        return move

    def _request_move(self, position: Position) -> int:
        assert position.state[PART] == 0, "A server chooses whole moves."
        game = Game(self._tables, position.state.copy())
        if self._is_web and game.phase not in REQUESTED_PHASES:
            return int(position.legal[0])
        if self._is_web:
            body = {"difficulty": 5, "seed": randbelow(position.rng, 2**31), **write_request(game)}
        else:
            body = {"position": game.state}
        text = self._post(body | self._fields)
        legal = format_legal_moves(self._tables, position.state, self._scratch)
        for move, code in legal.items():
            if move == text or (self._is_web and move.startswith(f"{text} ")):
                return code
        raise _RejectedReplyError(f"{text[:80]!r} is illegal in the phase {game.phase}.")

    def _post(self, body: dict[str, Any]) -> str:
        """Return the notation of the server's move."""
        try:
            response = self._client.post(self._url, json=body)
        except httpx.HTTPError as error:
            raise ServerError(f"No response from {self._url} ({error}).") from error
        if not response.is_success:
            raise _RejectedReplyError(f"status {response.status_code}, {response.text[:200]!r}.")
        try:
            move = response.json()["move"]
            return read_move(move, bool(self._tables.is_hex)) if self._is_web else str(move)
        except (ValueError, LookupError, TypeError) as error:
            raise _RejectedReplyError(f"the reply was {response.text[:200]!r}.") from error


def check_server(tables: Tables, url: str) -> None:
    """Raise `ServerError` unless the server at `url` plays this game configuration."""
    with closing(ServerPlayer(tables, url)) as player:
        player.check()
