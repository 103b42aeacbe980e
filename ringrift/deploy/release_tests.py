"""Test an installed release on the hosts, while their nodes keep running the current release."""

from collections.abc import Mapping, Sequence

from ringrift.deploy.canary import check_answers
from ringrift.deploy.fleet import Fleet
from ringrift.deploy.host import HostError, HostState, UnreachableError
from ringrift.deploy.host_rollout import BadChangeError


class ReleaseTests:
    """The self-test and the known-answer check of a release, and the simulation of its leader."""

    def __init__(
        self, fleet: Fleet, states: Mapping[str, HostState], release: str, state_format: int
    ) -> None:
        self._fleet = fleet
        self._states = states
        self._release = release
        self._state_format = state_format
        self._has_wrong_answers = set[str]()

    def run(self, hosts: Sequence[str]) -> list[str]:
        """Test all hosts, and return the non-voters that failed through their own fault.

        Raises:
            BadChangeError: The release is at fault.
        """
        fleet = self._fleet
        states = self._states
        # A release that a voter already runs has passed the simulation.
        is_new = not any(it.votes and it.has_confirmed(self._release) for it in states.values())
        simulator = next((host for host in hosts if states[host].votes and is_new), None)

        def test(host: str) -> None:
            fleet.runtime.log(f"{host}: running the self-test")
            self._test(host, self._release)
            if host == simulator:
                fleet.runtime.log(f"{host}: simulating the controllers")
                fleet.call(host, "simulate", release=self._release)

        fleet.run_on(hosts, test)
        working = [host for host in hosts if states[host].status is not None]
        failed = [host for host in working if fleet.reports[host].outcome == "failed"]
        passed = {
            *fleet.usable(hosts),
            *(h for h in states if states[h].has_confirmed(self._release)),
        }
        proven = {states[host].host_kind for host in passed}
        unhealthy = set[str]()

        def diagnose(host: str) -> None:
            # The check is deterministic, so it cannot fail on only one of two equal machines.
            is_alone = host in self._has_wrong_answers and states[host].host_kind in proven
            if is_alone or self._fails_on_current_release(host):
                unhealthy.add(host)
                fleet.runtime.log(f"{host}: skipped, because the release is not the cause")

        fleet.run_on_any([host for host in failed if not states[host].votes], diagnose)
        vanished = {host for host in working if fleet.reports[host].outcome == "unreachable"}
        for host in failed:
            if host not in (*unhealthy, *vanished):
                raise BadChangeError(
                    f"Stopped, because {self._release} failed its self-test on {host}. No node was "
                    "switched to it"
                )
        return [
            host for host in hosts if host in (*unhealthy, *vanished) and not states[host].votes
        ]

    def _test(self, host: str, release: str) -> None:
        state = self._states[host]
        self._fleet.call(host, "self_test", release=release, state_format=self._state_format)
        if state.kinds or state.status is None:
            try:
                check_answers(self._fleet, host, release)
            except HostError:
                self._has_wrong_answers.add(host)
                raise

    def _fails_on_current_release(self, host: str) -> bool:
        current = self._states[host].release
        if current is None:  # The node was started manually.
            return False
        try:
            self._test(host, current)
        except UnreachableError:
            raise
        except HostError:
            return True
        return False
