"""Commands that run just after a voter has returned, before gossip has informed the leader."""

import math

import pytest

from ringrift.deploy.finalize import finalize_format
from ringrift.deploy.status import read_fleet_status
from ringrift.deploy.teardown import TeardownOptions, stop_hosts
from tests.support.deploy.fake_fleet import GOSSIP_DELAY_S, World


@pytest.fixture
def world():
    world = World.deployed()
    world["c"].unseen_until = GOSSIP_DELAY_S
    return world


def read_status(world, directory):
    return read_fleet_status(world.open_fleet(), world.build_inventory(directory / "root.pem"))


def test_status_counts_the_voter(world, tmp_path):
    status = read_status(world, tmp_path)
    assert (status.ok, status.fault_tolerance) == (True, 1)


def test_status_fails_if_the_leader_never_sees_the_voter(world, tmp_path):
    world["c"].unseen_until = math.inf
    status = read_status(world, tmp_path)
    assert (status.ok, status.fault_tolerance) == (False, 0)


def test_status_does_not_wait_for_a_stopped_voter(world, tmp_path):
    world["c"].stop()
    assert not read_status(world, tmp_path).ok
    assert world.time == 0


def test_format_is_finalized(world):
    world["a"].held = True
    finalize_format(world.open_fleet())
    assert not world["a"].held


def test_another_voter_can_be_stopped(world):
    stop_hosts(world.open_fleet(), ["b"], TeardownOptions())
    assert world["b"].service == "stopped"
