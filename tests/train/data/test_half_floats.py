"""The float16 table is built without a warning. `make test-arm` checks this under emulation."""

import runpy

import numpy as np
import pytest

from ringrift.train.data import batches


class ArmArray(np.ndarray):
    """An array that sets the invalid flag when it converts a NaN, as ARM's hardware can."""

    def astype(self, dtype):
        converted = np.asarray(self).astype(dtype)
        if np.isnan(converted).any():
            np.subtract(np.inf, np.inf)
        return converted


def test_import_does_not_warn_about_signaling_nans(monkeypatch: pytest.MonkeyPatch) -> None:
    arange = np.arange
    monkeypatch.setattr(np, "arange", lambda *args, **kw: arange(*args, **kw).view(ArmArray))
    with np.errstate(invalid="raise"):
        table = runpy.run_path(batches.__file__)["_HALF_FLOATS"]
    assert table[np.float16(0.25).view(np.uint16)] == 0.25
