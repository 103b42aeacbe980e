"""Joining hosts retries only what can still succeed, and only until its deadline."""

import pytest

from ringrift.deploy.enrollment import JOIN_RETRY_S, create_tokens, join_host, renew_hosts
from ringrift.deploy.host import HostError
from tests.support.deploy.fake_fleet import World, list_outcomes


@pytest.mark.parametrize(("stopped", "waited_s"), [("ab", 5), ("abcxy", 0)])
def test_tokens_wait_for_a_leader_only_while_a_node_runs(stopped, waited_s):
    world = World.deployed()
    for name in stopped:
        world[name].stop()
    fleet = world.open_fleet()
    assert create_tokens(fleet, {"x": "node"}, 5) == {}
    assert (list_outcomes(fleet), world.time) == ("uuufu", waited_s)


def test_host_keeps_its_token_when_a_later_request_fails():
    world = World.deployed()
    world.apply = lambda _: world["a"].failures.update(submit_action=[HostError("busy")])
    fleet = world.open_fleet()
    assert create_tokens(fleet, {"x": "node", "y": "node"}, 0).keys() == {"x"}
    assert list_outcomes(fleet) == "uuuuf"


@pytest.mark.parametrize(("exit_code", "retries", "messages"), [(1, 3, 1), (2, 0, 0)])
def test_only_a_temporary_join_failure_is_retried(exit_code, retries, messages):
    world = World.deployed()
    world["x"].failures["join_cluster"] = [HostError("refused", exit_code)] * 9
    with pytest.raises(HostError):
        join_host(world.open_fleet(), "x", "node", 3 * JOIN_RETRY_S)
    assert (world.time, len(world.log)) == (retries * JOIN_RETRY_S, messages)


def test_renewal_that_leaves_the_certificate_expired_fails_its_host():
    world = World.deployed()
    world["x"].expired = world["y"].expired = True
    world["x"].join_cluster = lambda token: None
    fleet = world.open_fleet()
    renew_hosts(fleet, "xy", 5)
    assert list_outcomes(fleet) == "uuufc"
