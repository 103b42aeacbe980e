"""The messages between the server and its workers: msgpack, each preceded by its length."""

from typing import Literal

import msgspec
from msgspec import Struct

from ringrift.serve.messages import ModelIdentity
from ringrift.wire.decoding import msgpack_decoder

LENGTH_BYTES = 4

Operation = Literal["move", "web_move", "web_evaluation", "web_score"]


class LoadModel(Struct, frozen=True, tag=True):
    """Replace a game configuration's model.

    The message holds the file's content, because a restarted worker needs the model even if the
    file has been replaced or deleted. `path` only names it in errors.
    """

    identity: ModelIdentity
    path: str
    content: bytes


class AnswerRequest(Struct, frozen=True, tag=True):
    """Decode a request body and answer it within a time limit."""

    operation: Operation
    body: bytes
    time_limit_s: float = 0.0


class NullMove(Struct, frozen=True):
    """Why a web game's request was answered without a move."""

    code: str
    message: str


class Reply(Struct, frozen=True):
    """An HTTP status and JSON body. For `LoadModel`, the body of a failure is its message."""

    status: int
    body: bytes = b""
    timed_out: bool = False
    null_move: NullMove | None = None


Task = LoadModel | AnswerRequest

TASK_DECODER = msgpack_decoder(Task)
REPLY_DECODER = msgpack_decoder(Reply)


def encode_frame(message: Task | Reply) -> bytes:
    content = msgspec.msgpack.encode(message)
    return len(content).to_bytes(LENGTH_BYTES) + content
