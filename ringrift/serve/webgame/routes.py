"""The web game's HTTP routes.

Five error statuses in a row make the game stop asking for moves in all of its games, so a
well-formed move request always gets status 200, if necessary with a null move.
"""

from starlette.requests import Request
from starlette.responses import Response

from ringrift.node.net.access import RequestError, decode_body, json_response
from ringrift.player.levels import LEVELS
from ringrift.serve.endpoints import Endpoint, Endpoints, read_body
from ringrift.serve.pool import UnavailableError
from ringrift.serve.webgame.messages import ChoiceReply, ChoiceRequest, MoveReply
from ringrift.wire.decoding import json_decoder

CHOICES = (
    "line_order",
    "line_reward_option",
    "ring_elimination",
    "region_order",
    "capture_direction",
)
MAX_CHOICE_BYTES = 256 << 10
"""Choices are decoded on the event loop, so they have a far lower limit than game states."""

_CHOICE_DECODER = json_decoder(ChoiceRequest)


def list_webgame_routes(endpoints: Endpoints) -> list[tuple[str, str, Endpoint]]:
    """Return the method, path and endpoint of each route."""

    async def move(request: Request) -> Response:
        try:
            return await endpoints.call_worker(request, "web_move")
        except UnavailableError as error:
            endpoints.report_null_move(error.code, str(error))
            return json_response(MoveReply(None, reason=str(error)))

    async def evaluate_position(request: Request) -> Response:
        return await endpoints.call_worker(request, "web_evaluation")

    async def evaluate(request: Request) -> Response:
        return await endpoints.call_worker(request, "web_score")

    async def describe_ladder(request: Request) -> Response:
        return json_response({"levels": LEVELS, "models": endpoints.describe_models()})

    return [
        ("POST", "/ai/move", move),
        ("POST", "/ai/evaluate_position", evaluate_position),
        ("POST", "/ai/evaluate", evaluate),
        ("GET", "/internal/ladder/health", describe_ladder),
        ("POST", "/api/online-learning/learn_from_game", _decline_learning),
        *(("POST", f"/ai/choice/{name}", _choose_first_option) for name in CHOICES),
    ]


async def _choose_first_option(request: Request) -> Response:
    """Return the first option. The request has no position, so a model cannot do better."""
    body = await read_body(request)
    if len(body) > MAX_CHOICE_BYTES:
        raise RequestError(413, f"A choice request must not exceed {MAX_CHOICE_BYTES} bytes.")
    choice = decode_body(_CHOICE_DECODER, body, "choice request")
    return json_response(ChoiceReply(choice.options[0], choice.difficulty))


async def _decline_learning(request: Request) -> Response:
    await read_body(request)
    return json_response({"success": False, "message": "This server does not learn from games."})
