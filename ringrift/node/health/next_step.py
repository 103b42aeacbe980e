"""Find what a configuration's next verdict is waiting for, and how long. Performs no I/O."""

from itertools import islice, takewhile
from typing import Final

from ringrift.cluster.state.state import ClusterState
from ringrift.wire.views import ConfigView, NextStepView

RATE_WINDOW_MS: Final = 3_600_000
"""Jobs and shards come in bursts, so the current speed says little about the coming minutes."""
MIN_RATE_SHARDS: Final = 4
MAX_RATE_SHARDS: Final = 50


def find_next_step(state: ClusterState, config: ConfigView, now_ms: int) -> NextStepView | None:
    """Return the stage that is nearest to a verdict, or None if nothing is scheduled."""
    if not config.is_scheduled or config.waits_for is not None:
        return None
    jobs = {item.state for item in state.work.live(config.name, "training")}
    if jobs == {"pending"}:  # It waits for a slot, which the operator may have to provide.
        return NextStepView("queued")
    if tests := [test for test in config.candidates if test.state != "behind"]:
        limits = (test.games_left for test in tests if test.games_left is not None)
        return NextStepView("test", min(limits, default=None))
    if jobs:
        return NextStepView("training")
    games = config.games_until_training
    if games == 0:
        return NextStepView("queued")
    rate = None if _configs_take_turns(state) else _measure_games_per_s(state, config.name, now_ms)
    return NextStepView("selfplay", games, games / rate if games and rate else None)


def _configs_take_turns(state: ClusterState) -> bool:
    """Return whether the configurations lack a slot each, so that their next turn is unknown."""
    boots = (row.boot_record for row in state.members.nodes() if row.is_schedulable)
    slots = sum(it.abilities.slots for it in boots if it and "selfplay" in it.abilities.kinds)
    configs = sum(map(state.configs.is_active, state.configs.rows))
    # Without a spare slot, one configuration's matches and training displace another's games.
    return slots < (configs + 1 if configs > 1 else 1)


def _measure_games_per_s(state: ClusterState, config: str, now_ms: int) -> float | None:
    """Return the rate at which the newest self-play shards arrived, if there are enough."""
    newest = islice(state.shards.newest_first(config, archive=False), MAX_RATE_SHARDS)
    recent = takewhile(lambda shard: now_ms - shard.at_ms <= RATE_WINDOW_MS, newest)
    shards = [shard for shard in recent if shard.item]
    if len(shards) < MIN_RATE_SHARDS or now_ms <= shards[-1].at_ms:
        return None
    # The oldest shard only starts the measurement, because its games began earlier.
    return 1000 * sum(shard.facts.games for shard in shards[:-1]) / (now_ms - shards[-1].at_ms)
