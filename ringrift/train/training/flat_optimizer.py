"""AdamW on one flat CPU buffer.

For a small network, `torch.optim.AdamW` spends most of its time on the list of tensors, and its
first use imports the compiler stack, which takes seconds in every job process.
"""

import math
from collections.abc import Sequence

import numpy as np
import torch
from torch import Tensor

from ringrift.train.cpu.flat_state import split_like

_BETAS = 0.9, 0.999  # PyTorch's defaults
_CLIP_EPSILON = 1e-6  # as in `nn.utils.clip_grad_norm_`


class FlatAdamW:
    """AdamW with gradient clipping for `parameters`, which are views of `flat`.

    Each parameter's `grad` becomes a permanent view of the flat `grad`. `state` has the format of
    `torch.optim.AdamW.state`, so either optimizer can resume from the other.
    """

    def __init__(
        self, parameters: Sequence[Tensor], flat: Tensor, eps: float, weight_decay: float
    ) -> None:
        self._parameters = parameters
        self._weights = flat.numpy()
        self._eps = eps
        self._weight_decay = weight_decay
        self.grad = torch.zeros_like(flat)
        for parameter, view in zip(parameters, split_like(self.grad, parameters), strict=True):
            parameter.grad = view
        self._grad = self.grad.numpy()
        self._moments = np.zeros((2, len(flat)), np.float32)
        self._steps = np.zeros((), np.float32)
        self.state = dict[Tensor, dict[str, Tensor]]()

    def zero_grad(self) -> None:
        self._grad.fill(0)

    def flatten_moments(self) -> None:
        """Adopt the tensors in `state`, and replace them with views. Missing moments are 0."""
        self._steps[...] = max((float(each["step"]) for each in self.state.values()), default=0)
        self._moments.fill(0)
        if self.state:
            self._bind_state()

    def step(self, rate: float, max_norm: float) -> bool:
        """Clip and apply the gradient. Return False, and change nothing, if it is not finite."""
        grad, (first, second) = self._grad, self._moments
        with np.errstate(all="ignore"):  # the caller reports divergence
            norm = math.sqrt(grad @ grad)
            if not math.isfinite(norm):
                return False
            if not self.state:
                self._bind_state()
            grad *= min(1.0, max_norm / (norm + _CLIP_EPSILON))
            self._steps += 1
            first_bias, second_bias = (1 - beta ** float(self._steps) for beta in _BETAS)
            first += (1 - _BETAS[0]) * (grad - first)
            second += (1 - _BETAS[1]) * (grad * grad - second)
            self._weights *= 1 - rate * self._weight_decay
            self._weights -= rate / first_bias * first / (np.sqrt(second / second_bias) + self._eps)
        return True

    def _bind_state(self) -> None:
        firsts, seconds = (split_like(torch.as_tensor(m), self._parameters) for m in self._moments)
        for parameter, first, second in zip(self._parameters, firsts, seconds, strict=True):
            if (given := self.state.get(parameter)) is not None:
                first.copy_(given["exp_avg"])
                second.copy_(given["exp_avg_sq"])
            step = torch.as_tensor(self._steps)
            self.state[parameter] = {"step": step, "exp_avg": first, "exp_avg_sq": second}
