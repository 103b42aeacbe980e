"""Isolate ringrift from the PyTorch settings of the program that calls it.

Only thread-local settings are overridden, so the caller's other threads are unaffected.
"""

import ctypes
import os
from collections.abc import Callable, Generator
from contextlib import ExitStack, contextmanager
from typing import Any, Final

import torch
from torch import nn
from torch.overrides import TorchFunctionMode

_OMP_PAUSE_SOFT: Final = 1
_FACTORIES: Final = (torch.empty, torch.zeros, torch.ones)
_RANDOM_INITIALIZERS: Final = (nn.init.kaiming_uniform_, nn.init.uniform_)


@contextmanager
def default_torch_modes() -> Generator[None]:
    """Suspend the calling thread's default device, autocast and inference mode."""
    # Overrides slow down every operator, so each is applied only if it is needed.
    with ExitStack() as stack:
        if not torch.empty(0).is_cpu:
            stack.enter_context(torch.device("cpu"))
        for device in ("cpu", "cuda", "mps"):
            if torch.is_autocast_enabled(device):
                stack.enter_context(torch.autocast(device, enabled=False))
        if torch.is_inference_mode_enabled():
            stack.enter_context(torch.inference_mode(False))
        yield


class BlankParameters(TorchFunctionMode):
    """A context in which layers get float32 parameters, and draw no random numbers for them."""

    def __torch_function__(
        self,
        func: Callable[..., Any],
        types: object,
        args: tuple[Any, ...] = (),
        kwargs: dict[str, Any] | None = None,
    ) -> Any:
        kwargs = kwargs or {}
        if func in _RANDOM_INITIALIZERS:
            return nn.init.zeros_(kwargs["tensor"])
        if func in _FACTORIES and kwargs.get("dtype") is None:
            kwargs["dtype"] = torch.float32
        return func(*args, **kwargs)


def _stop_thread_pool_before_fork() -> None:
    """Prevent a forked child from waiting forever for OpenMP threads that it did not inherit.

    Both processes start new threads when they need them. Only GNU OpenMP has this problem.
    """
    try:
        runtime = ctypes.CDLL("libgomp.so.1", mode=os.RTLD_NOLOAD)
        pause = runtime.omp_pause_resource_all
    except OSError, AttributeError:
        return
    os.register_at_fork(before=lambda: pause(_OMP_PAUSE_SOFT))


_stop_thread_pool_before_fork()
