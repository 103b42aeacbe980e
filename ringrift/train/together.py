"""Entry point for distributed training: `torchrun -m ringrift.train.together job.json`.

The file contains a `TrainingJob` as JSON. Every rank reads the shards and builds its own sample
cache. Rank 0 saves the candidate and writes JSON messages to stdout, like `ringrift.train.job`.
"""

import signal
import sys
from pathlib import Path

import msgspec
import torch

from ringrift.train.base.context import StopFlag
from ringrift.train.training.distributed import torchrun_group
from ringrift.train.training.trainer import TrainingContext, train_model
from ringrift.wire.decoding import json_decoder
from ringrift.wire.job import Failed, Finished, JobLine, TrainingJob


def _emit(line: JobLine) -> None:
    print(msgspec.json.encode(line).decode(), flush=True)


def main() -> int:
    """Run the job named on the command line and return the exit status."""
    if len(sys.argv) != 2:
        print("usage: torchrun -m ringrift.train.together job.json", file=sys.stderr)
        return 2
    try:
        job = json_decoder(TrainingJob).decode(Path(sys.argv[1]).read_bytes())
    except (OSError, msgspec.DecodeError) as error:
        _emit(Failed(reason=f"{sys.argv[1]} is not a valid training job ({error})."))
        return 2
    stop = StopFlag()
    signal.signal(signal.SIGTERM, lambda signum, frame: stop.set())
    torch.set_num_threads(job.threads)
    with torchrun_group() as group:
        try:
            done = train_model(job, TrainingContext(_emit, stop.is_set, group=group))
        except ValueError as error:
            _emit(Failed(reason=f"training of {job.config} failed: {error}"))
            raise
    if group.is_main:
        _emit(Finished(result=done, partial=done is None))
    return 0


if __name__ == "__main__":
    sys.exit(main())
