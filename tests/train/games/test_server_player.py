"""Opponents behind a URL, and players with a time per move."""

import json
import time

import httpx
import msgspec
import numpy as np
import pytest

from ringrift import Config, Game
from ringrift.engine.kernels import new_scratch
from ringrift.engine.notation import format_legal_moves
from ringrift.engine.rng import seed_rng
from ringrift.engine.state import tables_for
from ringrift.serve.webgame.messages import MoveRequest
from ringrift.serve.webgame.moves import MoveWriter
from ringrift.serve.webgame.positions import read_position
from ringrift.train.data.replay import Referee
from ringrift.train.games.player import Position
from ringrift.train.games.server_player import ServerError, ServerPlayer
from ringrift.train.games.timed_player import TimedPlayer
from ringrift.train.games.web_requests import REQUESTED_PHASES
from tests.support.webgame import WebGame, play_randomly

TABLES = tables_for(Config.parse("hex8_2p"))


def connect(monkeypatch, tables, url: str, respond) -> ServerPlayer:
    client = httpx.Client
    transport = httpx.MockTransport(respond)
    with monkeypatch.context() as patch:
        patch.setattr(httpx, "Client", lambda **options: client(transport=transport, **options))
        return ServerPlayer(tables, url)


def get_position(game: Game) -> Position:
    return Position(game.row, Referee(game.tables).legal_moves(game.row), seed_rng(1))


@pytest.mark.extended
@pytest.mark.parametrize("config", ["hex8_2p", "square8_2p"])
def test_web_service_sees_the_position_and_its_move_is_played(monkeypatch, config: str) -> None:
    game = Game.new(config)

    def respond(request: httpx.Request) -> httpx.Response:
        body = msgspec.json.decode(request.content, type=MoveRequest)
        position = read_position(body.game_state)
        assert (body.difficulty, position.game.legal()) == (7, game.legal())
        move = MoveWriter(position).write(game.legal()[-1])
        return httpx.Response(200, content=msgspec.json.encode({"move": move}))

    player = connect(monkeypatch, game.tables, "http://old/ai/move?difficulty=7", respond)
    phases = set()
    for _ in play_randomly(WebGame(game), 1, 150):
        if game.phase in REQUESTED_PHASES and game.count_legal() > 1:
            legal = format_legal_moves(game.tables, game.row, new_scratch(game.tables))
            assert player.choose([get_position(game)]) == [legal[game.legal()[-1]]]
            phases.add(game.phase)
    assert player.rejected == 0 and len(phases) >= 3


def test_unusable_replies_are_counted_until_the_server_counts_as_broken(monkeypatch) -> None:
    game = Game.new("hex8_2p")

    def respond(request: httpx.Request) -> httpx.Response:
        assert json.loads(request.content) == {"position": game.state, "simulations": 8}
        return httpx.Response(200, json={"move": "skip_capture"})

    player = connect(monkeypatch, TABLES, "http://server?simulations=8", respond)
    position = get_position(game)
    assert player.choose([position])[0] in position.legal
    assert (player.rejected, "illegal" in player.first_rejection) == (1, True)
    with pytest.raises(ServerError, match="stopped returning legal moves"):
        player.choose([position] * 10)


@pytest.mark.extended
def test_server_that_recovers_between_unusable_replies_keeps_playing(monkeypatch) -> None:
    game = Game.new("hex8_2p")
    moves = iter(["first", *[game.legal()[0], "later"] * 12])
    player = connect(
        monkeypatch,
        TABLES,
        "http://server",
        lambda _: httpx.Response(200, json={"move": next(moves)}),
    )
    player.choose([get_position(game)] * 25)
    assert (player.rejected, "first" in player.first_rejection) == (13, True)


@pytest.mark.parametrize(("route", "is_sent"), [("/move", True), ("/ai/move", False)])
def test_token_goes_only_to_the_route_that_needs_it(monkeypatch, route: str, is_sent: bool) -> None:
    monkeypatch.setenv("RINGRIFT_SERVE_TOKEN", "secret")
    headers = []

    def respond(request: httpx.Request) -> httpx.Response:
        headers.append(request.headers)
        return httpx.Response(404)

    with pytest.raises(ServerError, match="status 404"):
        connect(monkeypatch, TABLES, f"http://server{route}", respond).check()
    assert ("authorization" in headers[0]) == is_sent


class CostlyEvaluator:
    """Uniform outputs, each of which advances a fake clock."""

    def __init__(self, cost_s: float) -> None:
        self.cost_s = cost_s
        self.now = 0.0

    def evaluate(self, planes):
        self.now += self.cost_s * len(planes)
        logits = np.zeros((len(planes), TABLES.actions), np.float32)
        return logits, np.full((len(planes), 2), 0.5, np.float32)


@pytest.mark.extended
@pytest.mark.parametrize("cost_s", [0.001, 0.004])
def test_timed_player_spends_its_time_whatever_its_model_costs(monkeypatch, cost_s: float) -> None:
    evaluator = CostlyEvaluator(cost_s)
    monkeypatch.setattr(time, "thread_time", lambda: evaluator.now)
    player = TimedPlayer(TABLES, evaluator, 0.05)
    started = evaluator.now
    games = (web.game for web in play_randomly(WebGame(Game.new("hex8_2p")), 1, 100))
    positions = [get_position(game) for game in games if game.count_legal() > 5]
    player.choose(positions)
    assert (evaluator.now - started) / len(positions) == pytest.approx(0.05, rel=0.1)
