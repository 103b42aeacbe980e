"""Replay a real run and count how often the feedback loops would have changed training.

    python -m benchmarks.experiments.feedback_replay DIRECTORY

DIRECTORY is the data directory of a voter or of `ringrift learn`. Its Raft log is copied, so the
node may be running. The signals are evaluated with default settings after every entry that adds
games or completes a job. On a healthy run, the loops should almost never act.
"""

import argparse
import json
import shutil
import tempfile
from collections import Counter
from pathlib import Path

from ringrift.node.pipeline.feedback.anomalies import read_loss_history
from ringrift.node.pipeline.feedback.exploration import find_regression, find_triggers
from ringrift.node.pipeline.feedback.quality import estimate_quality
from ringrift.node.pipeline.models.parents import check_regression
from ringrift.node.pipeline.training.training_jobs import compute_required_new_samples
from ringrift.node.raft.storage import RecoveredState, Storage
from ringrift.node.runtime.disk import RealDisk
from ringrift.node.runtime.settings import PipelineSettings
from ringrift.node.state.commands import CompleteWork, RegisterShard, decode_command
from ringrift.node.state.state import ClusterState

SETTINGS = PipelineSettings()


def read_log(directory: Path) -> RecoveredState:
    """Read a copy of a node's Raft log, because recovery may truncate the log."""
    identity = json.loads((directory / "identity.json").read_text())
    with tempfile.TemporaryDirectory() as scratch:
        copy = shutil.copytree(directory / "log", Path(scratch) / "log")
        return Storage.recover(RealDisk(copy), identity["incarnation"], identity["node_id"])[1]


def list_responses(state: ClusterState, config: str) -> list[str]:
    """Return the reasons for which a configuration's next jobs would differ from the settings."""
    required = compute_required_new_samples(state, config, SETTINGS)
    quality = estimate_quality(state, config, SETTINGS, required)
    champion, regression = state.configs.rows[config].champion, None
    if champion is not None:
        regression = find_regression(check_regression(state, champion, 0)[0], champion)
    losses = read_loss_history(state, config)
    triggers = find_triggers(state, config, losses, quality, regression)
    reduced = ["low data quality"] if quality is not None and quality.factor < 1 else []
    return reduced + [trigger.description for trigger in triggers]


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("directory", type=Path)
    recovered = read_log(parser.parse_args().directory)
    state, checks, responses = recovered.state, 0, Counter[tuple[str, str]]()
    for entry in recovered.entries:
        state.apply(entry)
        command = decode_command(entry.command) if entry.command else None
        if isinstance(command, RegisterShard | CompleteWork):
            checks += 1
            for config in state.configs.rows:
                responses.update((config, reason) for reason in list_responses(state, config))
    print(f"{len(state.models.rows)} models, {checks} checks, {responses.total()} responses")
    for (config, reason), count in responses.most_common():
        print(f"{config}: {reason} ({count} checks)")


if __name__ == "__main__":
    main()
