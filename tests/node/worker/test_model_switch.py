"""A running self-play job switches models only within one architecture."""

from pathlib import Path

import pytest

from ringrift.cluster.state.formats import NEWEST
from ringrift.node.worker.kinds.base import JobError
from ringrift.node.worker.model_switch import ModelSwitch
from ringrift.wire.job import SelfplayJob, Weights
from tests.support.cluster.state.cluster import Ledger


async def test_job_switches_once_it_has_reported_a_model() -> None:
    ledger = Ledger.bootstrap(NEWEST)
    first, second, larger = (
        ledger.publish(number, architecture=architecture)
        for number, architecture in ((11, "4 × 48"), (12, "4 × 48"), (13, "6 × 96"))
    )
    job = SelfplayJob("hex8_2p", "0" * 32, 1, "out", Weights(first, "first"))
    switch = ModelSwitch(first)
    assert switch.request(first, ledger.state)
    assert not switch.request(second, ledger.state)  # The job may not support switching.

    assert switch.confirm(job, first) == job
    assert not switch.request(larger, ledger.state)
    assert switch.request(second, ledger.state)
    assert await switch.wait_for_request() == second
    with pytest.raises(JobError):
        switch.confirm(job, second)
    sent = switch.record_sent(second, Path("second"))
    assert switch.confirm(job, second).weights == sent
