"""Estimate the current self-play speed from running jobs. Performs no I/O."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from statistics import fmean

from ringrift.node.health.observed import Observation
from ringrift.node.health.queue.running import RunningWork
from ringrift.node.state.state import ClusterState
from ringrift.wire.reports import is_in_range

MAX_RATE_AGE_S = 600.0
"""Time for which a measured rate stands in for jobs that have not finished a game yet."""


class SelfplayRates:
    """The games per second of one self-play job on this node, by game configuration.

    A job has no rate until its first game ends. The last measurement is therefore kept, so that
    the node's speed does not drop each time a job is replaced.
    """

    def __init__(self) -> None:
        self._measured: dict[str, tuple[float, float]] = {}

    def update(self, running: Iterable[tuple[str, float | None]], now: float) -> dict[str, float]:
        """Record the (configuration, rate) of each running job, and return the mean rates."""
        rates = defaultdict[str, list[float]](list)
        for config, rate in running:
            if rate is not None and rate > 0 and is_in_range(rate):
                rates[config].append(rate)
        self._measured |= {config: (fmean(values), now) for config, values in rates.items()}
        return {
            config: rate
            for config, (rate, measured_at) in self._measured.items()
            if now - measured_at <= MAX_RATE_AGE_S
        }


@dataclass(frozen=True, slots=True)
class Throughput:
    """Games per second in the cluster, by configuration and by node. None means unknown."""

    total: float | None
    configs: Mapping[str, float | None]
    nodes: Mapping[str, float | None]


def measure_throughput(
    state: ClusterState, observed: Observation, running: RunningWork
) -> Throughput:
    """Add up the speed of the running self-play jobs by configuration, by node and in total.

    All three are sums of the same terms, so each total equals the sum of its known rows.
    """
    by_node = defaultdict[str, float](float)
    by_config = defaultdict[str, float](float)
    for node, config, games_per_s in _iter_speeds(observed, running):
        by_node[node] += games_per_s
        by_config[config] += games_per_s

    idle = None if observed.leader_id is None else 0.0  # Offline self-play holds no claims.
    claims = running.selfplay_by_node
    playing = {config for node in claims if not observed.is_down(node) for config in claims[node]}
    configs = {
        name: by_config.get(name) if name in playing else idle for name in state.configs.rows
    }
    nodes: dict[str, float | None] = {
        row.id: idle
        for row in state.members.nodes()
        if row.boot_record is not None
        and "selfplay" in row.boot_record.abilities.kinds
        and row.id not in running.selfplay_by_node
        and observed.is_alive(row.id)
    }
    total = sum(by_config.values()) if by_config else None
    return Throughput(total if playing else idle, configs, {**nodes, **by_node})


def _iter_speeds(observed: Observation, running: RunningWork) -> Iterator[tuple[str, str, float]]:
    """Yield each known (node, configuration, games per second).

    A node's speed is its claims times the rate per job that it reports. Nodes without such a rate
    share the recently registered games that the reported rates do not account for.
    """
    reported = defaultdict[str, float](float)
    unrated = defaultdict[str, Counter[str]](Counter)
    for node, claims in running.selfplay_by_node.items():
        if observed.is_down(node):
            continue
        received = observed.get_report(node)
        for config, jobs in claims.items():
            if received is not None and (rate := received.report.selfplay_rates.get(config)):
                reported[config] += jobs * rate
                yield node, config, jobs * rate
            else:
                unrated[config][node] = jobs
    for config, claims in unrated.items():
        remainder = (observed.history.games_per_s(config) or 0.0) - reported[config]
        if remainder > 0:
            rate = remainder / claims.total()
            yield from ((node, config, jobs * rate) for node, jobs in claims.items())
