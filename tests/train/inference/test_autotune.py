"""The startup benchmark, on a simulated clock."""

from itertools import chain, repeat
from types import SimpleNamespace

import pytest
import torch

from ringrift.train.inference import autotune


class TimedBackend:
    device = torch.device("cpu")

    def __init__(self, elapsed, durations_ms):
        self.calls = 0
        self._elapsed = elapsed
        self._durations_ms = chain(durations_ms, repeat(durations_ms[-1]))

    def __call__(self, planes):
        self.calls += 1
        self._elapsed.append(next(self._durations_ms) / 1000)


@pytest.mark.parametrize(
    ("durations_ms", "is_faster", "stops_early"),
    [
        pytest.param([1], True, True, id="clearly faster"),
        pytest.param([9], False, True, id="clearly slower"),
        pytest.param([2.9], True, False, id="close"),
        pytest.param([900, 20, 20, 1], True, True, id="slow start"),
    ],
)
def test_only_a_close_comparison_uses_all_rounds(monkeypatch, durations_ms, is_faster, stops_early):
    elapsed = []
    clock = SimpleNamespace(thread_time=lambda: sum(elapsed), perf_counter=lambda: sum(elapsed))
    monkeypatch.setattr(autotune, "time", clock)
    backend = TimedBackend(elapsed, durations_ms)
    assert autotune._is_faster(backend, TimedBackend(elapsed, [3]), torch.empty(0)) == is_faster
    assert (backend.calls < 10) == stops_early
