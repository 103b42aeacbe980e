"""Save a small sample of finished self-play games for the dashboard."""

import logging
import math
from collections.abc import Callable
from pathlib import Path

from ringrift.engine.state import Tables
from ringrift.train.base.artifacts import write_file
from ringrift.train.base.context import derive_seed
from ringrift.train.data.shards import GameRecord
from ringrift.train.games.display import build_game_view
from ringrift.wire.game_files import MAX_GAMES_PER_CONFIG, encode_game, format_name, list_game_files
from ringrift.wire.job import SelfplayJob

MIN_INTERVAL_S = 20.0
"""The minimum time between saved games of one configuration, across all of a node's jobs."""
MAX_TIME_SHARE = 0.005
"""The maximum fraction of a job's time that is spent saving games, after the first."""
_ABANDONED_AFTER_S = 3600.0

_LOG = logging.getLogger(__name__)


class GameSampler:
    """Saves some of a job's games to `job.recent_games_dir`, and deletes the oldest.

    Args:
        job: The self-play job.
        tables: The tables of the job's configuration.
        clock: Returns monotonic time in seconds.
        wall_clock: Returns the Unix time in seconds.
    """

    def __init__(
        self,
        job: SelfplayJob,
        tables: Tables,
        clock: Callable[[], float],
        wall_clock: Callable[[], float],
    ) -> None:
        self._job, self._tables, self._clock, self._wall_clock = job, tables, clock, wall_clock
        self._due_at = -math.inf

    def offer(self, game: GameRecord) -> None:
        """Save a finished game if one is due. A failure is logged and does not stop self-play."""
        if self._job.recent_games_dir is None or (started := self._clock()) < self._due_at:
            return
        try:
            self._save(game, Path(self._job.recent_games_dir))
        except (OSError, ValueError) as error:
            _LOG.warning("Cannot save a game for the dashboard: %s", error)
        self._due_at = started + max(MIN_INTERVAL_S, (self._clock() - started) / MAX_TIME_SHARE)

    def _save(self, game: GameRecord, directory: Path) -> None:
        job, now = self._job, self._wall_clock()
        saved = list_game_files(directory).get(job.config, [])
        if any(abs(now - at) < MIN_INTERVAL_S for at, _ in saved):
            return  # Another job has just saved a game.
        name = format_name(job.config, now, derive_seed(job.run_id, game.number))
        content = encode_game(build_game_view(self._tables, game, name=name, at=now))
        write_file(directory / name, lambda out: out.write(content))

        # Games dated in the future, after the clock was set back, would otherwise never expire.
        kept = [path for at, path in saved if at < now][: MAX_GAMES_PER_CONFIG - 1]
        for _, path in saved:
            if path not in kept:
                path.unlink(missing_ok=True)
        for path in directory.glob(".*.partial"):  # left by a job that was killed while writing
            if now - path.stat().st_mtime > _ABANDONED_AFTER_S:
                path.unlink(missing_ok=True)
