"""A job process whose ranks treat their GPUs as usable but compute on the CPU."""

import os
import sys
from functools import partial

from ringrift.train import job
from ringrift.train.training.multi_gpu import PROCESS_GROUP_VARIABLE, train_on_gpus

if __name__ == "__main__":
    job.train_on_gpus = partial(train_on_gpus, command=(sys.executable, __file__))
    if PROCESS_GROUP_VARIABLE in os.environ:
        from ringrift.train.base import cuda

        cuda.is_gpu_usable = lambda: True
    sys.exit(job.main())
