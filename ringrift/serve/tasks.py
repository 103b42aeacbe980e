"""The messages between the server and its workers: msgpack, each preceded by its length."""

import signal
from typing import Literal

import msgspec
from msgspec import Struct

from ringrift.serve.messages import ModelIdentity
from ringrift.wire.decoding import msgpack_decoder

LENGTH_BYTES = 4
INTERRUPT_SIGNAL = signal.SIGUSR1
"""Ends a worker's evaluation early, because a move is waiting."""

Operation = Literal["move", "web_move", "web_evaluation", "web_score"]
EVALUATIONS: tuple[Operation, ...] = ("web_evaluation", "web_score")
"""The operations for which no player waits."""


class LoadModel(Struct, frozen=True, tag=True):
    """Replace a game configuration's model.

    The message holds the file's content, because a restarted worker needs the model even if the
    file has been replaced or deleted. `path` only names it in errors. `is_accepted` is set once
    another worker has loaded the model.
    """

    identity: ModelIdentity
    path: str
    content: bytes
    is_accepted: bool = False


class AnswerRequest(Struct, frozen=True, tag=True):
    """Decode a request body and answer it within a time limit."""

    operation: Operation
    body: bytes
    time_limit_s: float = 0.0

    @property
    def is_evaluation(self) -> bool:
        return self.operation in EVALUATIONS


class Refusal(Struct, frozen=True):
    """Why a web game's request got status 200, but no move or evaluation."""

    code: str
    message: str


class Reply(Struct, frozen=True):
    """An HTTP status and JSON body. For `LoadModel`, the body of a failure is its message.

    Attributes:
        timed_out: Whether the time limit ended the search.
        lacked_memory: Whether the memory limit reduced the search budget.
    """

    status: int
    body: bytes = b""
    timed_out: bool = False
    lacked_memory: bool = False
    refusal: Refusal | None = None


Task = LoadModel | AnswerRequest

TASK_DECODER = msgpack_decoder(Task)
REPLY_DECODER = msgpack_decoder(Reply)
_ENCODER = msgspec.msgpack.Encoder()


def encode_frame(message: Task | Reply) -> bytearray:
    frame = bytearray(LENGTH_BYTES)
    _ENCODER.encode_into(message, frame, LENGTH_BYTES)
    frame[:LENGTH_BYTES] = (len(frame) - LENGTH_BYTES).to_bytes(LENGTH_BYTES)
    return frame
