"""The web game's HTTP routes.

Five error statuses in a row make the game stop asking for moves in all of its games, so a
well-formed move request always gets status 200, if necessary with a null move.
"""

from starlette.requests import Request
from starlette.responses import Response

from ringrift.player.levels import LEVELS
from ringrift.serve.endpoints import Endpoint, Endpoints
from ringrift.serve.pool import UnavailableError
from ringrift.serve.webgame.messages import ChoiceReply, ChoiceRequest, MoveReply
from ringrift.wire.decoding import json_decoder
from ringrift.wire.http.requests import RequestError, decode_body, json_response

CHOICES = (
    "line_order",
    "line_reward_option",
    "ring_elimination",
    "region_order",
    "capture_direction",
)
MAX_CHOICE_BYTES = 256 << 10
"""Choices are decoded on the event loop, so they have a far lower limit than game states."""
FAILOVER_HEADER = "ringrift-failover"
"""Set by a proxy that sends a request to another server if this one responds with status 503."""

_CHOICE_DECODER = json_decoder(ChoiceRequest)


def list_webgame_routes(endpoints: Endpoints) -> list[tuple[str, str, Endpoint]]:
    """Return the method, path and endpoint of each route."""

    async def move(request: Request) -> Response:
        try:
            return await endpoints.call_worker(request, "web_move")
        except UnavailableError as error:
            if error.code == "loading" and FAILOVER_HEADER in request.headers:
                raise
            endpoints.report_null_move(error.code, str(error))
            return json_response(MoveReply(None, reason=str(error)))

    async def evaluate_position(request: Request) -> Response:
        return await endpoints.call_worker(request, "web_evaluation")

    async def evaluate(request: Request) -> Response:
        return await endpoints.call_worker(request, "web_score")

    async def describe_ladder(request: Request) -> Response:
        return json_response({"levels": LEVELS, "models": endpoints.describe_models()})

    async def choose(request: Request) -> Response:
        async with endpoints.bodies.hold(request) as body:
            return _choose_first_option(body)

    async def decline_learning(request: Request) -> Response:
        async with endpoints.bodies.hold(request):
            message = "This server does not learn from games."
            return json_response({"success": False, "message": message})

    return [
        ("POST", "/ai/move", move),
        ("POST", "/ai/evaluate_position", evaluate_position),
        ("POST", "/ai/evaluate", evaluate),
        ("GET", "/internal/ladder/health", describe_ladder),
        ("POST", "/api/online-learning/learn_from_game", decline_learning),
        *(("POST", f"/ai/choice/{name}", choose) for name in CHOICES),
    ]


def _choose_first_option(body: bytes) -> Response:
    """Return the first option. The request has no position, so a model cannot do better."""
    if len(body) > MAX_CHOICE_BYTES:
        raise RequestError(413, f"A choice request must not exceed {MAX_CHOICE_BYTES} bytes.")
    choice = decode_body(_CHOICE_DECODER, body, "choice request")
    return json_response(ChoiceReply(choice.options[0], choice.difficulty))
