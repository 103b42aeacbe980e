"""One training job on several GPUs or machines: `torchrun -m ringrift.train.together job.json`.

The file holds a `TrainingJob` as JSON. Every process reads the job's shards and writes its own
exports; the one of rank 0 writes the candidate and writes job lines to stdout, as a child would.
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


def _tell(line: JobLine) -> None:
    print(msgspec.json.encode(line).decode(), flush=True)


def main() -> int:
    """Run the job named on the command line; returns the exit status."""
    if len(sys.argv) != 2:
        print("usage: torchrun -m ringrift.train.together job.json", file=sys.stderr)
        return 2
    try:
        job = json_decoder(TrainingJob).decode(Path(sys.argv[1]).read_bytes())
    except (OSError, msgspec.DecodeError) as error:
        _tell(Failed(reason=f"{sys.argv[1]} is no training job ({error})."))
        return 2
    stop = StopFlag()
    signal.signal(signal.SIGTERM, lambda signum, frame: stop.set())
    torch.set_num_threads(job.threads)
    with torchrun_group() as together:
        try:
            done = train_model(job, TrainingContext(_tell, stop.is_set, team=together))
        except ValueError as error:
            _tell(Failed(reason=f"training of {job.config} failed: {error}"))
            raise
    if together.is_main:
        _tell(Finished(result=done, partial=done is None))
    return 0


if __name__ == "__main__":
    sys.exit(main())
