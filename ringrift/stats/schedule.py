"""Training frequency, CPU allocation and the size of the training window.

The window grows sublinearly (Wu, "Accelerating self-play learning in Go", 2019, appendix C). Games
from weak early models drop out quickly, while later games stay longer.
"""

GROWTH_EXPONENT = 0.75
GROWTH_SCALE = 0.15
LAPTOP_START_ROWS = 20_000
MAX_SAMPLES_PER_GAME = 32
"""The default of `pipeline.max_samples_per_game`."""
SINGLE_THREAD_BATCH_SIZE = 128
SAMPLES_PER_EXTRA_THREAD = 64
"""With more, a large host takes too few steps. With fewer, threads wait for the optimizer."""
WARM_START_SAMPLES = 20_000
"""Number of teacher samples required for the first training job of a warm start."""


def training_threshold(played: int, *, share: float, first: int, most: int) -> int:
    """Return the number of new full-search samples required for the next training job.

    This is `share * played`, clamped to [`first`, `most`]. Early jobs are small and frequent
    because early games quickly become obsolete.
    """
    return min(most, max(first, int(share * played)))


def training_core_count(cores: int) -> int:
    """Return how many cores a training job takes from self-play.

    That is just enough to keep up with self-play.
    """
    return max(1, cores // 4)


def count_useful_threads(batch_size: int) -> int:
    """Return the number of threads among which a small model's training step can be divided."""
    return 1 + max(0, round((batch_size - SINGLE_THREAD_BATCH_SIZE) / SAMPLES_PER_EXTRA_THREAD))


def compute_batch_size(threads: int) -> int:
    """Return the batch size for which `count_useful_threads` returns `threads`."""
    return SINGLE_THREAD_BATCH_SIZE + (threads - 1) * SAMPLES_PER_EXTRA_THREAD


def window_rows(seen: int, start: int = LAPTOP_START_ROWS) -> int:
    """Return the window size after N = `seen` full-search samples.

    The window covers all samples up to c = `start`. After that its size is c (1 + beta ((N/c)^alpha
    - 1) / alpha), with alpha = `GROWTH_EXPONENT` and beta = `GROWTH_SCALE`.

    Raises:
        ValueError: `seen` is negative, or `start` is not positive.
    """
    if seen < 0 or start < 1:
        raise ValueError(f"Expected seen >= 0 and start >= 1, got {seen} and {start}.")
    if seen <= start:
        return seen
    grown = ((seen / start) ** GROWTH_EXPONENT - 1) / GROWTH_EXPONENT
    return int(start * (1 + GROWTH_SCALE * grown))


def long_game_factor(samples: int, games: int, max_samples_per_game: int) -> float:
    """Return the factor, at least 1, by which long games raise thresholds that count samples.

    All samples from a game share its outcome, so the value head learns from the number of games.
    """
    return max(1.0, samples / (max(1, games) * max_samples_per_game))
