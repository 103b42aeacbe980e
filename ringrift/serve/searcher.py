"""Carry out a worker's tasks: keep one model per game configuration, and answer requests."""

import logging
from pathlib import Path

import msgspec

from ringrift.engine.config import Config
from ringrift.node.net.access import RequestError, decode_body
from ringrift.player.model import Model
from ringrift.player.options import Deadline
from ringrift.serve.messages import Limits, MoveRequest
from ringrift.serve.moves import compute_move, select_simulations
from ringrift.serve.tasks import AnswerRequest, LoadModel, NullMove, Reply, Task
from ringrift.serve.webgame import messages as web
from ringrift.serve.webgame.player import (
    UnplayableError,
    choose_move,
    describe_evaluation,
    evaluate_position,
    score_position,
    warm_up,
)
from ringrift.train.network.weights import WeightsError, decode_weights
from ringrift.train.training.validation import validate_model
from ringrift.wire.decoding import json_decoder
from ringrift.wire.views import ErrorView

_MOVE_DECODER = json_decoder(MoveRequest)
_WEB_MOVE_DECODER = json_decoder(web.MoveRequest)
_WEB_EVALUATION_DECODER = json_decoder(web.EvaluationRequest)
_INTERNAL_ERROR = "Internal error; see the server's log."

_logger = logging.getLogger("serve")


class Searcher:
    """The state of one worker.

    Attributes:
        models: The loaded models, by game configuration.
    """

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        self.models: dict[str, Model] = {}

    def run(self, task: Task) -> Reply:
        if isinstance(task, LoadModel):
            return self._load(task)
        try:
            return self._answer(task, Deadline(task.time_limit_s))
        except RequestError as error:
            return _reply_with_error(error.status, str(error), error.code)
        except Exception:
            _logger.exception("request failed")
            if task.operation == "web_move":
                return _reply_without_move("internal", _INTERNAL_ERROR)
            return _reply_with_error(500, _INTERNAL_ERROR, "internal")

    def _load(self, task: LoadModel) -> Reply:
        identity, path = task.identity, Path(task.path)
        config = Config.parse(identity.config)
        try:
            _, network = decode_weights(task.content, path, config)
            validate_model(network, path, config)
        except WeightsError as error:
            return Reply(422, str(error).encode(errors="backslashreplace"))
        model = Model(network, identity.config, identity.sha256, identity.generation)
        warm_up(model)
        self.models[identity.config] = model
        return Reply(200)

    def _answer(self, task: AnswerRequest, deadline: Deadline) -> Reply:
        if task.operation == "move":
            request = decode_body(_MOVE_DECODER, task.body, "move request")
            simulations = select_simulations(request, self._limits)
            return _reply(compute_move(request, simulations, self.models, deadline), deadline)
        if task.operation == "web_move":
            web_request = decode_body(_WEB_MOVE_DECODER, task.body, "move request")
            try:
                return _reply(choose_move(web_request, self.models, deadline), deadline)
            except UnplayableError as error:
                return _reply_without_move(error.code, str(error))
        evaluation = decode_body(_WEB_EVALUATION_DECODER, task.body, "evaluation request")
        evaluate = score_position if task.operation == "web_score" else evaluate_position
        try:
            return _reply(evaluate(evaluation, self.models, deadline), deadline)
        except UnplayableError as error:
            if task.operation == "web_score":
                raise RequestError(422, str(error), error.code) from error
            _logger.warning("cannot evaluate a position: %s", error)
            return _reply(describe_evaluation(evaluation.game_state, {}), deadline)


def _reply(body: object, deadline: Deadline) -> Reply:
    return Reply(200, msgspec.json.encode(body), deadline.was_reached)


def _reply_with_error(status: int, message: str, code: str | None) -> Reply:
    return Reply(status, msgspec.json.encode(ErrorView(error=message, code=code)))


def _reply_without_move(code: str, message: str) -> Reply:
    body = msgspec.json.encode(web.MoveReply(None, reason=message))
    return Reply(200, body, null_move=NullMove(code, message))
