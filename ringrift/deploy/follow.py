"""Upgrade a fleet whenever a git branch moves."""

from collections import deque
from collections.abc import Callable
from functools import lru_cache
from typing import Final, NoReturn

from ringrift.deploy.fleet import FleetError, RefusedRequestError, Runtime
from ringrift.deploy.host_rollout import BadChangeError
from ringrift.deploy.release import Release

MAX_ATTEMPTS: Final = 2
"""The failed rollouts of one commit. A host may crash during the first for an unrelated reason."""


class BranchFollower:
    """Upgrades to each new commit of a branch.

    A commit that keeps failing on a node is skipped, because every attempt restarts the canary.
    Other failures, such as an unreachable host or repository, are retried at the next poll.

    Args:
        find_head: Returns the branch's commit.
        build: Builds a commit.
        upgrade: Rolls out a release, and returns whether every host now runs it.
        log: Receives progress.

    Attributes:
        error: Why the hosts do not run the branch's commit, or None.

    Raises:
        FleetError: The branch cannot be read, which suggests a wrong URL or branch.
    """

    def __init__(
        self,
        find_head: Callable[[], str],
        build: Callable[[str], Release],
        upgrade: Callable[[Release], bool],
        log: Callable[[str], None],
    ) -> None:
        self._find_head = find_head
        self._build = lru_cache(maxsize=1)(build)
        self._upgrade = upgrade
        self._log = log
        self._first_head: str | None = find_head()
        self._finished: str | None = None
        self._rejection: str | None = None
        self._failed_heads = deque[str](maxlen=MAX_ATTEMPTS)
        self.error: str | None = None

    def poll(self) -> None:
        """Read the branch, and upgrade unless its commit was already rolled out or rejected."""
        head, self._first_head = self._first_head, None
        try:
            head = head or self._find_head()
            if head != self._finished:
                self._log(f"Upgrading to commit {head[:7]}")
                if not self._upgrade(self._build(head)):
                    raise FleetError(f"Some hosts do not run commit {head[:7]}")
                self._finished, self._rejection = head, None
            self.error = self._rejection
        except FleetError as error:
            self.error = str(error)
            self._log(self.error)
            if head is not None and self._record_failure(head, error):
                self._finished, self._rejection = head, self.error
                self._log("Waiting for a new commit")
            else:
                self._log("Retrying at the next poll")

    def _record_failure(self, head: str, error: FleetError) -> bool:
        """Record a failure, and return whether the commit must be skipped."""
        if isinstance(error, BadChangeError):
            self._failed_heads.append(head)
        return (
            isinstance(error, RefusedRequestError) or self._failed_heads.count(head) == MAX_ATTEMPTS
        )


def follow_branch(follower: BranchFollower, interval_s: float, runtime: Runtime) -> NoReturn:
    """Poll a branch until interrupted."""
    while True:
        follower.poll()
        runtime.sleep(interval_s)
