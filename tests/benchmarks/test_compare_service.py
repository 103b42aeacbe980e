"""The comparison with another AI service, against scripted replies."""

import json
import random
from functools import partial

import httpx
import pytest

from benchmarks.compare_service import Contestant, play_match, request_service_move
from ringrift import Config
from ringrift.base.errors import UserError
from tests.support.webgame import WebGame, new_game
from tests.support.webgame_freeze import list_offered

MOVE = {
    "type": "place_ring",
    "player": 1,
    "to": {"x": 3, "y": 4, "z": None},
    "placementCount": None,
}


def create_service(respond):
    client = httpx.Client(transport=httpx.MockTransport(respond))
    return Contestant("Service", partial(request_service_move, client, "http://test/ai/move", {}))


def choose_randomly(web, seed):
    return random.Random(seed).choice(list_offered(web.game, is_sandbox=False))


@pytest.mark.parametrize(
    ("status", "move", "reasons"),
    [
        (200, MOVE, []),
        (200, MOVE | {"placementCount": 4}, ["illegal in ring_placement"]),
        (200, MOVE | {"player": 2}, ["wrong player"]),
        (200, MOVE | {"to": None}, ["malformed"]),
        (200, None, ["null move"]),
        (500, MOVE, ["status 500"]),
    ],
)
def test_null_fields_are_ignored_and_bad_replies_are_counted(status, move, reasons):
    service = create_service(lambda _: httpx.Response(status, json={"move": move}))
    web = WebGame(new_game("square8_2p"))
    web.play(service.choose(web, web.game.legal(), random.Random(1)))
    assert list(service.rejected) == reasons
    assert ("S=3,4:1|" in web.game.state) == (not reasons)


def test_service_without_any_legal_move_gets_no_score():
    states = []

    def respond(request):
        states.append(json.loads(request.content)["game_state"])
        return httpx.Response(404)

    ours = Contestant("Ours", choose_randomly)
    with pytest.raises(UserError, match="status 404"):
        play_match(Config.parse("hex8_2p"), ours, create_service(respond), 2, 1)
    assert {state["currentPlayer"] for state in states} == {1, 2}
    placed = states[1]["board"]["stacks"][states[1]["mustMoveFromStackKey"]]
    assert placed["controllingPlayer"] == 2


def test_match_plays_whole_seat_rotations():
    ours, other = (Contestant(name, choose_randomly) for name in ("Ours", "Other"))
    assert "] of 3 games" in play_match(Config.parse("square8_3p"), ours, other, 1, 1)
