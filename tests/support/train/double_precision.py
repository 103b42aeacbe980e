"""Run `ringrift.train.together` in float64, so that results can be compared across group sizes.

In float32, rounding can flip a max or ReLU and send training along a different path.
"""

import sys

from torch import Tensor, nn

from ringrift.train.together import main
from ringrift.train.training import trainer

load = trainer.load_weights


def double_planes(_module: nn.Module, inputs: tuple[Tensor, ...]) -> tuple[Tensor, ...]:
    return tuple(planes.double() for planes in inputs)


def load_double(*arguments):
    info, network = load(*arguments)
    network.register_forward_pre_hook(double_planes)
    return info, network.double()


def skip_model_check(*_arguments) -> None:
    """Replace `check_model`, whose inference path does not support float64 inputs."""


if __name__ == "__main__":
    trainer.check_model = skip_model_check
    trainer.load_weights = load_double
    sys.exit(main())
