"""Compare training settings by playing matches between runs of equal duration.

    python -m benchmarks.experiments.compare_settings --out DIR --minutes 20 --seeds 3 \\
        plain deep:full_simulations=64 slow:learning_rate=0.001

A variant is a name plus overrides for fields of `learn.events.Settings` that
`learn.start.build_node_settings` passes to the node. Each variant and seed runs on one core, so
`--minutes 20` corresponds to `ringrift learn --minutes 10` on two cores.

Each final self-play model plays the heuristics and the first variant's model for the same seed.
Prints mean scores over seeds with standard errors, and writes raw matches to results/ in each run's
directory. Completed runs and matches are reused.
"""

import argparse
import statistics
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import msgspec

from ringrift import __version__
from ringrift.learn.events import RunCreated, Settings
from ringrift.learn.journal import Journal, read_events
from ringrift.learn.progress import Progress, replay_events
from ringrift.train.stats.results import RatedPlayer, read_raw
from ringrift.train.stats.scores import Score, build_histogram

RINGRIFT = str(Path(sys.executable).parent / "ringrift")
BASELINES = ("heuristic-1", "heuristic-2")
UNSUPPORTED_FIELDS = {"heads", "random_openings", "opening_turns"}


@dataclass(frozen=True)
class Variant:
    """A named set of setting overrides."""

    name: str
    fields: dict[str, object]

    @staticmethod
    def parse(text: str) -> "Variant":
        name, _, rest = text.partition(":")
        pairs = [part.split("=", 1) for part in rest.split(",") if part]
        for field in dict(pairs).keys() & UNSUPPORTED_FIELDS:
            sys.exit(f"Cannot vary {field}: it is not passed to the node.")
        return Variant(name, dict(pairs))

    def settings(self, config: str, seed: int) -> Settings:
        """Return the settings, or raise `msgspec.ValidationError` for an invalid override."""
        fields = {"config": config, "seed": seed} | self.fields
        return msgspec.convert(fields, Settings, strict=False)


@dataclass(frozen=True)
class Run:
    variant: Variant
    seed: int
    directory: Path

    def progress(self) -> Progress:
        journal = self.directory / "journal"
        progress = replay_events(read_events(journal.read_bytes(), str(journal))[0])
        assert progress is not None
        return progress

    def final_weights(self) -> Path:
        """Return the path of the final self-play model."""
        model = self.progress().generator
        assert model is not None, f"{self.directory}: no model was trained; increase --minutes"
        return self.directory / "models" / f"{model}.safetensors"


def train(run: Run, config: str, minutes: float) -> None:
    journal = Journal(run.directory / "journal", time.sleep)
    if not journal.events:
        journal.append(RunCreated(run.variant.settings(config, run.seed), __version__))
    journal.close()
    if run.progress().settings != run.variant.settings(config, run.seed):
        sys.exit(f"{run.directory} has different settings; change --out or the variant name.")
    command = [RINGRIFT, "learn", "--config", config, "--seed", str(run.seed)]
    command += ["--minutes", str(minutes), "--cores", "1", "--out", str(run.directory)]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    progress = run.progress()
    print(
        f"{run.directory.name}: {progress.games:,} games, {len(progress.candidates)} models",
        flush=True,
    )


def evaluate(run: Run, against: list[str], config: str, openings: int) -> None:
    out = run.directory / "results"
    raw = out / "matches.jsonl"
    played = (
        {RatedPlayer.parse(match.others).who for match in read_raw(raw)} if raw.exists() else ()
    )
    against = [name for name in against if Path(name).stem not in played]  # stem = model hash
    if not against:
        return
    command = [
        RINGRIFT,
        "match",
        "--config",
        config,
        "--model",
        str(run.final_weights()),
        "--cores",
        "1",
    ]
    command += [arg for name in against for arg in ("--against", name)]
    command += ["--openings", str(openings), "--seed", "variants", "--out", str(out)]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


def read_scores(run: Run) -> dict[str, float]:
    """Return win rates by opponent. The first variant's model has the key "first"."""
    win_rates: dict[str, float] = {}
    for match in read_raw(run.directory / "results" / "matches.jsonl"):
        opponent = RatedPlayer.parse(match.others).who
        win_rate = Score(build_histogram(match.blocks, len(match.finals[0]))).score
        assert win_rate is not None
        win_rates[opponent if opponent in BASELINES else "first"] = win_rate
    return win_rates


def format_mean(values: list[float]) -> str:
    if len(values) < 2:
        return f"{statistics.mean(values):6.1%}      "
    error = statistics.stdev(values) / len(values) ** 0.5
    return f"{statistics.mean(values):6.1%} ±{error:5.1%}"


def main() -> None:
    parser = argparse.ArgumentParser(description="Compare training settings in equal-time runs.")
    parser.add_argument("variants", nargs="+", type=Variant.parse)
    parser.add_argument("--out", type=Path, required=True)
    parser.add_argument("--config", default="hex8_2p")
    parser.add_argument("--minutes", type=float, default=20.0)
    parser.add_argument("--seeds", type=int, default=3)
    parser.add_argument("--openings", type=int, default=50)
    parser.add_argument("--cores", type=int, default=2)
    options = parser.parse_args()
    runs = {
        (variant.name, seed): Run(variant, seed, options.out / f"{variant.name}-{seed}")
        for seed in range(1, options.seeds + 1)
        for variant in options.variants
    }
    first = options.variants[0].name
    with ThreadPoolExecutor(options.cores) as pool:
        for future in [
            pool.submit(train, r, options.config, options.minutes) for r in runs.values()
        ]:
            future.result()
        futures = []
        for run in runs.values():
            reference = (
                [] if run.variant.name == first else [str(runs[first, run.seed].final_weights())]
            )
            args = (run, [*BASELINES, *reference], options.config, options.openings)
            futures.append(pool.submit(evaluate, *args))
        for future in futures:
            future.result()
    opponents = (*BASELINES, "first")
    print(f"\n{'variant':20}" + "".join(f"{name:>16}" for name in opponents))
    for variant in options.variants:
        seed_scores = [
            read_scores(runs[variant.name, seed]) for seed in range(1, options.seeds + 1)
        ]
        columns = [[score[name] for score in seed_scores if name in score] for name in opponents]
        print(f"{variant.name:20}" + "".join(f"{format_mean(c) if c else '':>16}" for c in columns))


if __name__ == "__main__":
    main()
