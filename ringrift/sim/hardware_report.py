"""The measurements of one seed on modeled hardware."""

import msgspec

from ringrift.base.format import format_duration, format_size


class HardwareReport(msgspec.Struct, frozen=True, kw_only=True):
    """The measurements of one seed. None means that the run had nothing to measure.

    Attributes:
        shape: The hosts, and the configurations unless all are trained.
        hourly_gpu_use: The fraction of each hour in which the GPUs were busy.
        hourly_cpu_champion_gain: After each hour, the CPU champions' mean true Elo above the
            built-in models.
        takeover_s: When a GPU model first played every configuration.
        gpu_use: The fraction of time that the GPUs were busy after that.
        trained_share: The fraction of the games after that which entered a GPU job's window.
        replays: How often a sample was added to a sample cache, on average.
        longest_training_s: The longest training job, including its preparation.
        longest_verdict_s: By board, the longest time for which a champion outlasted the first
            candidate that was 50 Elo stronger.
        min_curve_points: The fewest new points on any configuration's Elo curve.
        worst_share_factor: The largest ratio, in either direction, of a configuration's self-play
            time in an hour to its target.
        min_free_bytes: The least free space above the disk floor, by kind of host.
        cache_bytes: The largest sample cache of any node.
        download_bytes_per_day: The traffic of jobs that fetch their inputs.
        replica_bytes_per_day: The traffic of replication.
    """

    seed: int
    shape: str
    hourly_gpu_use: list[float]
    hourly_cpu_champion_gain: list[float]
    takeover_s: float | None
    gpu_use: float | None
    trained_share: float | None
    replays: float | None
    longest_training_s: float
    longest_verdict_s: dict[str, float]
    min_curve_points: int
    worst_share_factor: float | None
    min_free_bytes: dict[str, int]
    cache_bytes: int
    download_bytes_per_day: int
    replica_bytes_per_day: int

    def format_lines(self) -> list[str]:
        verdicts = (f"{it} {format_duration(s)}" for it, s in self.longest_verdict_s.items())
        disks = (
            f"{kind} {format_size(size) if size > 0 else 'full'}"
            for kind, size in self.min_free_bytes.items()
        )
        takeover_s = self.takeover_s
        gains = (f"{elo:+.0f}" for elo in self.hourly_cpu_champion_gain)
        rows = {
            "shape": self.shape,
            "GPU use by hour": " ".join(f"{it:.0%}" for it in self.hourly_gpu_use) or "no GPU",
            "CPU champion's Elo gain by hour": f"{' '.join(gains) or 'unknown'} (assumed curve)",
            "GPU models play everywhere": "never"
            if takeover_s is None
            else f"after {format_duration(takeover_s)}",
            "GPU use since then": _format(self.gpu_use, ".1%"),
            "games in a GPU job's window": _format(self.trained_share, ".1%"),
            "replays per sample": _format(self.replays, ".2f"),
            "longest training job": format_duration(self.longest_training_s),
            "longest wait of a +50 Elo candidate": ", ".join(verdicts) or "unknown",
            "fewest new points on an Elo curve": str(self.min_curve_points),
            "worst hourly share, to its target": _format(self.worst_share_factor, ".2f"),
            "least spare disk space": ", ".join(disks),
            "largest sample cache": format_size(self.cache_bytes),
            "job downloads per day": format_size(self.download_bytes_per_day),
            "replication per day": format_size(self.replica_bytes_per_day),
        }
        return [f"seed {self.seed}:", *(f"  {label:36}{text}" for label, text in rows.items())]


def _format(value: float | None, spec: str) -> str:
    return "unknown" if value is None else format(value, spec)
