"""Carry out a worker's tasks: keep one model per game configuration, and answer requests."""

import logging
from pathlib import Path

import msgspec
from msgspec.structs import replace

from ringrift.engine.config import Config
from ringrift.player.model import Model, move_to_device, prepare_onnx
from ringrift.player.options import Deadline
from ringrift.serve.decoding import InvalidStateError, decode_move_request, decode_web_request
from ringrift.serve.messages import Limits
from ringrift.serve.moves import compute_move, select_simulations
from ringrift.serve.tasks import AnswerRequest, LoadModel, Refusal, Reply, Task
from ringrift.serve.webgame import messages as web
from ringrift.serve.webgame.player import (
    UnplayableError,
    choose_move,
    describe_evaluation,
    evaluate_position,
    score_position,
    warm_up,
)
from ringrift.serve.worker_memory import WorkerMemory
from ringrift.train.inference.evaluator import DeviceError
from ringrift.train.network.weights import WeightsError, decode_weights
from ringrift.train.onnx.session import OnnxError, OnnxNetwork
from ringrift.train.onnx.signature import is_onnx_name
from ringrift.train.training.validation import validate_model
from ringrift.wire.http.requests import RequestError
from ringrift.wire.views import ErrorView

_INTERNAL_ERROR = "Internal error; see the server's log."

_logger = logging.getLogger("serve")


class Searcher:
    """The state of one worker.

    Attributes:
        models: The loaded models, by game configuration.
    """

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        self._memory = WorkerMemory(limits.worker_memory_bytes)
        self._memory.reset()
        self._evaluation_deadline = Deadline()
        self._is_move_waiting = False
        self.models: dict[str, Model] = {}

    def interrupt_evaluation(self) -> None:
        """End the running evaluation, or the next one if that precedes the waiting move."""
        self._is_move_waiting = True
        self._evaluation_deadline.expire()

    def run(self, task: Task) -> Reply:
        if isinstance(task, LoadModel):
            return self._load(task)
        deadline = Deadline(task.time_limit_s)
        if task.is_evaluation:
            self._evaluation_deadline = deadline
            if self._is_move_waiting:
                deadline.expire()
        self._is_move_waiting = False
        refusals = self._memory.search.refusals
        return replace(
            self._answer_or_refuse(task, deadline),
            timed_out=deadline.was_reached and not task.is_evaluation,
            lacked_memory=self._memory.search.refusals > refusals,
        )

    def _load(self, task: LoadModel) -> Reply:
        self._memory.search.evict_above(0)
        shortage = self._memory.find_load_error(task.path, len(task.content))
        if shortage is not None and not task.is_accepted:
            return _reject_model(shortage)
        try:
            self.models[task.identity.config] = self._build_model(task)
        except (WeightsError, OnnxError, DeviceError) as error:
            return _reject_model(str(error))
        self._memory.reset()
        return Reply(200)

    def _build_model(self, task: LoadModel) -> Model:
        identity = task.identity
        path = Path(task.path)
        config = Config.parse(identity.config)
        if is_onnx_name(task.path):
            network = prepare_onnx(OnnxNetwork(task.content, task.path), self._limits.device)
        else:
            _, network = decode_weights(task.content, path, config)
            validate_model(network, path, config)
            network = move_to_device(network, self._limits.device)
        model = Model(network, identity.config, identity.sha256, identity.generation)
        model.analyzers.memory = self._memory.search
        warm_up(model)
        return model

    def _answer_or_refuse(self, task: AnswerRequest, deadline: Deadline) -> Reply:
        try:
            return self._answer(task, deadline)
        except RequestError as error:
            return _reply_with_error(error.status, str(error), error.code)
        except Exception:
            _logger.exception("request failed")
            if task.operation == "web_move":
                return _reply_without_move("internal", _INTERNAL_ERROR)
            return _reply_with_error(500, _INTERNAL_ERROR, "internal")

    def _answer(self, task: AnswerRequest, deadline: Deadline) -> Reply:
        if task.operation == "move":
            request = decode_move_request(task.body)
            simulations = select_simulations(request, self._limits)
            return _reply(compute_move(request, simulations, self.models, deadline))
        if task.operation == "web_move":
            return self._answer_web_move(task.body, deadline)
        evaluation = decode_web_request(task.body, web.EvaluationRequest, "evaluation request")
        evaluate = score_position if task.operation == "web_score" else evaluate_position
        try:
            return _reply(evaluate(evaluation, self.models, deadline))
        except UnplayableError as error:
            if task.operation == "web_score":
                raise RequestError(422, str(error), error.code) from error
            empty = describe_evaluation(evaluation.game_state, {})
            return _reply(empty, Refusal(error.code, str(error)))

    def _answer_web_move(self, body: bytes, deadline: Deadline) -> Reply:
        try:
            request = decode_web_request(body, web.MoveRequest, "move request")
            return _reply(choose_move(request, self.models, deadline))
        except InvalidStateError as error:
            # The game relays states from browsers, so an error status would let one player stop
            # its requests for all games.
            return _reply_without_move("invalid_position", str(error))
        except UnplayableError as error:
            return _reply_without_move(error.code, str(error))


def _reply(body: object, refusal: Refusal | None = None) -> Reply:
    return Reply(200, msgspec.json.encode(body), refusal=refusal)


def _reply_with_error(status: int, message: str, code: str | None) -> Reply:
    return Reply(status, msgspec.json.encode(ErrorView(error=message, code=code)))


def _reply_without_move(code: str, message: str) -> Reply:
    return _reply(web.MoveReply(None, reason=message), Refusal(code, message))


def _reject_model(message: str) -> Reply:
    return Reply(422, message.encode(errors="backslashreplace"))
