"""Estimate the current self-play speed from running jobs. Performs no I/O."""

from collections import defaultdict
from collections.abc import Iterable, Mapping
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
    """Multiply each node's self-play claims by the rate per job that it reports.

    A configuration uses the rate at which its shards were recently registered if it has no job with
    a known rate, or if that rate is higher and a node that runs it does not send reports.
    """
    by_node = defaultdict[str, float](float)
    by_config = defaultdict[str, float](float)
    incomplete = set[str]()
    for node, claims in running.selfplay_by_node.items():
        received = observed.get_report(node)
        if received is None:
            incomplete.update(() if observed.is_down(node) else claims)
            continue
        for config, rate in received.report.selfplay_rates.items():
            if games_per_s := claims.get(config, 0) * rate:
                by_node[node] += games_per_s
                by_config[config] += games_per_s

    configs: dict[str, float | None] = {}
    for config in state.configs.rows:
        if not state.configs.is_active(config) and config not in running.selfplay_by_config:
            configs[config] = 0.0
            continue
        live = by_config.get(config)
        recent = observed.history.games_per_s(config)
        use_recent = live is None or (config in incomplete and (recent or 0.0) > live)
        configs[config] = recent if use_recent else live
    # The recent rate of a configuration that is not running would count its former slots twice.
    counted = running.selfplay_by_config.keys() or configs.keys()
    known = [rate for config, rate in configs.items() if config in counted and rate is not None]

    nodes: dict[str, float | None] = {
        row.id: 0.0
        for row in state.members.nodes()
        if row.boot_record is not None
        and "selfplay" in row.boot_record.abilities.kinds
        and row.id not in running.selfplay_by_node
        and observed.leader_id is not None  # Offline self-play holds no claims.
        and observed.is_alive(row.id)
    }
    return Throughput(sum(known) if known else None, configs, {**nodes, **by_node})
