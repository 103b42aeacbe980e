"""Evaluate the final model of a `ringrift learn` run in fixed-length matches.

    python -m benchmarks.experiments.evaluate_run --run DIR --out FOLDER [--minute 15]

Evaluates the self-play models at the end of the run and at `--minute` of compute time. Both are
read from the journal, which avoids selection bias. Writes raw matches to `matches.jsonl` and the
training history to `course.json`. Use `ringrift results` to summarize and verify the matches.
"""

import argparse
import json
import subprocess
import sys
from pathlib import Path

from ringrift.learn.events import Event, MatchPlayed, ShardAdded, TrainingFinished
from ringrift.learn.journal import read_events
from ringrift.learn.progress import Candidate, Progress, replay_events
from ringrift.train.stats.scores import confidence_interval

BASELINES = ("random-1", "heuristic-1", "heuristic-2", "heuristic-3")
RINGRIFT = str(Path(sys.executable).parent / "ringrift")


def replay_until(events: list[Event], at_s: float) -> Progress:
    """Return the run's progress after `at_s` seconds of compute time."""
    progress = replay_events(e for e in events if getattr(e, "at_s", 0.0) <= at_s)
    assert progress is not None
    return progress


def find_selfplay_model(events: list[Event], at_s: float) -> Candidate:
    """Return the self-play model at `at_s`, or the first model if there was none yet."""
    run, final = replay_until(events, at_s), replay_until(events, float("inf"))
    return final.candidates[0] if run.generator is None else final.candidate(run.generator)


def build_history(events: list[Event]) -> list[dict[str, object]]:
    """Return one record per model with its creation time, training data, losses and scores."""
    run = replay_until(events, float("inf"))
    records: list[dict[str, object]] = []
    for candidate in run.candidates:
        training = candidate.trained
        games = sum(
            e.games for e in events if isinstance(e, ShardAdded) and e.at_s <= training.at_s
        )
        records.append(
            {
                "network": candidate.number,
                "sha256": candidate.sha256,
                "minutes": round(training.at_s / 60, 2),
                "games": games,
                "rows_drawn": training.rows_drawn,
                "policy_loss": training.policy_loss,
                "value_loss": training.value_loss,
                "holdout_policy_loss": training.holdout_policy_loss,
                "holdout_value_loss": training.holdout_value_loss,
                "decision": candidate.verdict and candidate.verdict.decision,
                "scores": {
                    run.display_name(opponent): [
                        round(x, 4) for x in confidence_interval(pairing.histogram)
                    ]
                    for opponent, pairing in candidate.pairings.items()
                },
            }
        )
    return records


def play_matches(options: argparse.Namespace, model: Path, against: list[str]) -> None:
    config = options.config
    subprocess.run(
        [
            *(RINGRIFT, "match", "--config", config, "--model", str(model)),
            *(arg for name in against for arg in ("--against", name)),
            *("--openings", str(options.openings), "--simulations", str(options.simulations)),
            *("--seed", "measured", "--out", str(options.out)),
        ],
        check=True,
    )


def main() -> None:
    parser = argparse.ArgumentParser(description="Evaluate the final model of a training run.")
    parser.add_argument("--run", type=Path, required=True)
    parser.add_argument("--out", type=Path, required=True)
    parser.add_argument("--minute", type=float, default=15.0)
    parser.add_argument("--baselines", nargs="+", default=BASELINES)
    parser.add_argument("--openings", type=int, default=100)
    parser.add_argument("--simulations", type=int, default=64)
    options = parser.parse_args()
    journal = options.run / "journal"
    events = read_events(journal.read_bytes(), str(journal))[0]
    run = replay_until(events, float("inf"))
    options.config = run.settings.config
    last, earlier = (
        find_selfplay_model(events, float("inf")),
        find_selfplay_model(events, 60 * options.minute),
    )
    report = {
        "settings": {name: getattr(run.settings, name) for name in run.settings.__struct_fields__},
        "version": run.version,
        "minutes": run.at_s / 60,
        "games": run.games,
        "decisions": run.decisions,
        "full_rows": run.full_rows,
        "core_seconds": run.core_s,
        "fits": sum(isinstance(e, TrainingFinished) for e in events),
        "matches": sum(isinstance(e, MatchPlayed) for e in events),
        "measured": last.number,
        "earlier": {"minute": options.minute, "network": earlier.number},
        "networks": build_history(events),
    }
    options.out.mkdir(parents=True, exist_ok=True)
    (options.out / "course.json").write_text(json.dumps(report, indent=1) + "\n")
    weights = {
        c.number: options.run / "models" / f"{c.sha256}.safetensors" for c in (last, earlier)
    }
    opponents = [] if earlier.sha256 == last.sha256 else [str(weights[earlier.number])]
    print(f"model {last.number} after {run.at_s / 60:.1f} min, {run.games:,} games", flush=True)
    play_matches(options, weights[last.number], options.baselines)
    if opponents:
        print(f"model {earlier.number} from minute {options.minute:g}", flush=True)
        play_matches(options, weights[earlier.number], ["heuristic-1"])
        play_matches(options, weights[last.number], opponents)


if __name__ == "__main__":
    main()
