"""Circuit breakers for jobs, by kind of work and by game configuration. Performs no I/O.

A failed job opens the breaker of its kind and configuration, such as `training:hex8_2p`. The
breaker of the whole kind, such as `training`, opens only if the failures point to the node.
"""

from collections import defaultdict
from collections.abc import Callable
from dataclasses import replace

from ringrift.cluster.circuits import BackoffPolicy, CircuitBreakers, scoped_circuit_name
from ringrift.cluster.state.state import ClusterState
from ringrift.wire.views import CircuitState
from ringrift.wire.work_kinds import WORK_KINDS, Kind

NODE_FAULT_CONFIGS = 3
"""The number of configurations that must start failing, with no success in between, before the
node is suspected."""
UNTRIED_PRIORITY_S = 10.0
"""Time for which the trial job of a whole kind is reserved for configurations that have not failed.

Otherwise the requeued items of a few broken configurations would take every trial.
"""

WorkKey = tuple[Kind, str]
"""A kind of work and a game configuration."""


class WorkBreakers:
    """The policy that maps job results to a node's circuit breakers."""

    def __init__(self, circuits: CircuitBreakers, state: Callable[[], ClusterState]) -> None:
        self._circuits, self._state = circuits, state
        self._failed_since_success = defaultdict[Kind, set[str]](set)
        self._active_at_failure: dict[Kind, set[str]] = {}

    def record_success(self, kind: Kind, config: str, now: float) -> None:
        """Close the breakers of a kind and of one of its configurations."""
        self._circuits.record_success(kind, now)
        self._circuits.forget(scoped_circuit_name(kind, config))
        self._failed_since_success.pop(kind, None)
        self._active_at_failure.pop(kind, None)

    def record_failure(
        self, kind: Kind, config: str, reason: str, now: float, policy: BackoffPolicy
    ) -> None:
        """Open the breaker of a configuration, and that of its kind if the node may be at fault."""
        active = self._list_active_configs()
        if len(active) > 1:
            circuit = scoped_circuit_name(kind, config)
            if self._circuits.state(circuit, now) == "closed":
                self._failed_since_success[kind].add(config)
            self._circuits.record_failure(circuit, reason, now, policy)
            failing = {name for each, name in self.list_tripped(now) if each == kind}
            if not active <= failing:
                if len(failing & self._failed_since_success[kind]) < NODE_FAULT_CONFIGS:
                    return
                # The remaining configurations may work, so keep their delay in the first tier.
                policy = replace(policy, max_delays_s=policy.max_delays_s[:1])
        self._circuits.record_failure(kind, reason, now, policy)
        if active:
            self._active_at_failure[kind] = active

    def list_tripped(self, now: float) -> dict[WorkKey, CircuitState]:
        """Return the states of the configurations' breakers that are not closed."""
        return {
            (kind, config): state
            for kind in WORK_KINDS
            for config in self._state().configs.rows
            if (state := self._circuits.state(scoped_circuit_name(kind, config), now)) != "closed"
        }

    def list_blocked(self, now: float) -> list[WorkKey]:
        """Return the work that must not start because of its configuration's failures."""
        tripped = self.list_tripped(now)
        reserved = {
            kind
            for kind in WORK_KINDS
            if self._circuits.state(kind, now - UNTRIED_PRIORITY_S) == "open"
            and any((kind, config) not in tripped for config in self._list_active_configs())
        }
        return [key for key, state in tripped.items() if state == "open" or key[0] in reserved]

    def prune(self, now: float) -> None:
        """Remove the breakers that no longer apply after a configuration was paused or resumed."""
        tripped = self.list_tripped(now)
        if not tripped and not self._active_at_failure:
            return
        active = self._list_active_configs()
        for kind, config in tripped:
            if config not in active or len(active) == 1:
                self._circuits.forget(scoped_circuit_name(kind, config))
        for kind, before in list(self._active_at_failure.items()):
            if active - before:  # Earlier failures are no evidence against a new configuration.
                self._circuits.forget(kind)
                del self._active_at_failure[kind]

    def _list_active_configs(self) -> set[str]:
        state = self._state()
        return {config for config in state.configs.rows if state.configs.is_active(config)}
