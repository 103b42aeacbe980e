"""Play a built-in model's self-play games in this process, as a young configuration would."""

import time
from pathlib import Path

from msgspec.structs import replace

from ringrift.builtin import get_model_path
from ringrift.node.worker.gpu_diagnosis import build_sample_job
from ringrift.settings.schema import PipelineSettings
from ringrift.train.base.context import JobContext
from ringrift.train.base.model_export import inspect_model_file
from ringrift.train.job import run_job
from ringrift.wire.job import JobLine, ShardWritten, Weights


def play_builtin_games(config: str, games: int, directory: Path) -> list[Weights]:
    """Write the games to shards in `directory`, and return those."""
    model = get_model_path(config)
    job = replace(
        build_sample_job(config, PipelineSettings(configs=(config,)), directory),
        games=games,
        weights=Weights(inspect_model_file(model).sha256, str(model)),
    )
    lines: list[JobLine] = []
    run_job(job, JobContext(time.monotonic, lines.append, lambda: False))
    return [Weights(line.sha256, line.path) for line in lines if isinstance(line, ShardWritten)]
