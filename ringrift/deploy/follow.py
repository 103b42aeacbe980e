"""Upgrade a fleet whenever a git branch moves."""

from collections.abc import Callable
from functools import lru_cache
from typing import NoReturn

from ringrift.deploy.fleet import FleetError, RefusedRequestError, Runtime
from ringrift.deploy.release import Release
from ringrift.deploy.upgrade import BadReleaseError


def follow_branch(
    find_head: Callable[[], str],
    build: Callable[[str], Release],
    upgrade: Callable[[Release], bool],
    interval_s: float,
    runtime: Runtime,
) -> NoReturn:
    """Poll a branch and upgrade to each new commit, until interrupted.

    A commit that fails on a node is not tried again, because every attempt restarts the canary.
    Other failures, such as an unreachable host or repository, are retried at the next poll.

    Args:
        find_head: Returns the branch's commit.
        build: Builds a commit.
        upgrade: Rolls out a release, and returns whether every host now runs it.
        interval_s: The time between polls.
        runtime: The clock and the output.

    Raises:
        FleetError: The first poll failed, which suggests a wrong URL or branch.
    """
    head: str | None = find_head()
    finished: str | None = None
    build = lru_cache(maxsize=1)(build)
    while True:
        try:
            head = head or find_head()
            if head != finished:
                runtime.log(f"Upgrading to commit {head[:7]}")
                if upgrade(build(head)):
                    finished = head
        except FleetError as error:
            is_final = head is not None and isinstance(error, BadReleaseError | RefusedRequestError)
            finished = head if is_final else finished
            runtime.log(str(error))
            runtime.log("Waiting for a new commit" if is_final else f"Retrying in {interval_s:g} s")
        head = None
        runtime.sleep(interval_s)
