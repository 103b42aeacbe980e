"""Simulated runs keep their budgets and leak nothing, and the simulation catches planted bugs."""

import pytest
from msgspec.structs import replace

from ringrift.deploy.capacity import autoscaler, policy
from ringrift.deploy.capacity.backend import BackendError
from ringrift.deploy.capacity.ledger import Launch
from tests.support.scaling_simulation import ViolationError, World, simulate

pytestmark = pytest.mark.extended


@pytest.mark.parametrize("seeds", [range(15), pytest.param(range(1000), marks=pytest.mark.slow)])
def test_budgets_hold_and_no_instance_leaks(seeds: range) -> None:
    for seed in seeds:
        try:
            simulate(seed)
        except ViolationError as violation:
            pytest.fail(f"Seed {seed}: {violation}")


def save_after_launch(self, result, spec, save, original=autoscaler.Autoscaler._record_and_launch):
    original(self, result, spec, lambda ledger: None)


PLANTED_BUGS = {
    "ledger saved after the launch": (
        (autoscaler.Autoscaler, "_record_and_launch", save_after_launch),
        "instance leaked",
    ),
    "lost reply taken for a rejection": (
        (autoscaler, "RejectedError", BackendError),
        "instance leaked",
    ),
    "unlisted launch forgotten early": ((policy, "STOP_TIMEOUT_S", 0), "instance leaked"),
    "no reservation": ((Launch, "max_cost", Launch.cost), "total budget exceeded"),
    "spending reset by a restart": (
        (World, "restart", lambda world: replace(world.saved, settled=0.0)),
        "total budget exceeded",
    ),
    "retired workers not counted": (
        (Launch, "rate", property(lambda launch: 0 if launch.reason else launch.price)),
        "hourly budget exceeded",
    ),
    "stop without a drain": (
        (policy, "_should_stop", lambda pool, launch, *_: not launch.is_voter),
        "files lost",
    ),
    "voters not protected": ((policy, "_is_protected", lambda *_: False), "voter touched"),
}


@pytest.mark.parametrize("bug", PLANTED_BUGS)
@pytest.mark.slow
def test_planted_bug_is_caught(bug: str, monkeypatch: pytest.MonkeyPatch) -> None:
    patch, expected = PLANTED_BUGS[bug]
    monkeypatch.setattr(*patch)
    for seed in range(1000):
        try:
            simulate(seed)
        except ViolationError as violation:
            if violation.args[0] == expected:
                print(f"{bug}: caught by seed {seed}")
                return
    pytest.fail(f"No seed reported: {expected}")
