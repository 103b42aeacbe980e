"""One command for each impossible value, by the field that its error must name.

A recorded scenario replays these cases, so add new ones to a new table.
"""

import math
from collections.abc import Callable

from msgspec.structs import replace

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.work import (
    EvaluationWork,
    Outcome,
    Payload,
    SelfplayOptions,
    TransferOutcome,
    TransferWork,
)
from ringrift.wire.job import GameStats, ShardQuality
from tests.support.cluster.state.cluster import (
    CONFIG,
    SELFPLAY,
    SELFPLAY_DONE,
    Ledger,
    make_abilities,
    make_boot,
    match,
    sha,
    shard,
    training,
    training_outcome,
)

HUGE = 2**53
MODEL = sha(100)
"""A model that the ledger must have published."""
TRAINING = training((sha(1),)).with_weighting("uniform")
MATCH = EvaluationWork(MODEL, "random-1", 20, 32, None, 0)
QUALITY = ShardQuality(12.0, 0.9, 5)
STATS = GameStats((3, 4), (20, 12, 0, 0, 0), 500)
MEASURED_SHARD = replace(shard(2), quality=QUALITY, stats=STATS)

Build = Callable[[Ledger], c.Command]


def start_attempt(ledger: Ledger, payload: Payload) -> tuple[int, int]:
    """Queue and claim an item with a single attempt, and return its ID and claim."""
    return ledger.add(payload, priority=1000, attempts=1), ledger.claim().claim


def completing(payload: Payload, outcome: Outcome, **fields: object) -> Build:
    def build(ledger: Ledger) -> c.Command:
        item, claim = start_attempt(ledger, payload)
        return c.CompleteWork(item=item, claim=claim, outcome=replace(outcome, **fields))

    return build


def trained(**fields: object) -> Build:
    outcome = replace(training_outcome(sha(7)), architecture=None, loss_spikes=0)
    return completing(TRAINING, outcome, **fields)


def registering(**fields: object) -> Build:
    def build(ledger: Ledger) -> c.Command:
        item, claim = start_attempt(ledger, SELFPLAY)
        return c.RegisterShard(item=item, claim=claim, shard=replace(MEASURED_SHARD, **fields))

    return build


def adding(payload: Payload, **fields: object) -> c.AddWork:
    work = replace(payload, **fields)
    return c.AddWork(config=CONFIG, payload=work, priority=1, max_attempts=1, timeout_s=9, by="n")


def joining(**speeds: int) -> c.JoinMember:
    boot_record = make_boot(supports=1_000, abilities=replace(make_abilities(), **speeds))
    return c.JoinMember(node="m", name="m", boot_record=boot_record)


INVALID_REPORTS: list[tuple[str, Build]] = [
    ("games", completing(SELFPLAY, SELFPLAY_DONE, games=10_000)),
    ("decisions", completing(SELFPLAY, SELFPLAY_DONE, decisions=HUGE)),
    ("seconds", completing(SELFPLAY, SELFPLAY_DONE, seconds=-1.0)),
    ("seconds", completing(SELFPLAY, SELFPLAY_DONE, seconds=5e-324)),
    ("bytes", trained(bytes=HUGE)),
    ("rows", trained(rows=HUGE)),
    ("rows_drawn", trained(rows_drawn=4_001)),
    ("steps", trained(steps=4_001)),
    ("loss_spikes", trained(loss_spikes=14)),
    ("reuse", trained(reuse=4.1)),
    ("policy_loss", trained(policy_loss=math.nan)),
    ("value_loss", trained(value_loss=math.inf)),
    ("holdout_policy_loss", trained(holdout_policy_loss=-0.1)),
    ("holdout_value_loss", trained(holdout_value_loss=math.nan)),
    ("model", trained(model=sha(7) + "\n")),
    ("bytes", completing(TransferWork(MODEL, CONFIG, "n"), TransferOutcome(sha(7), HUGE, None))),
    ("len(histogram)", completing(MATCH, match(5, 5, 5, 5))),
    ("sum(histogram)", completing(MATCH, match(0, 0, 21))),
    ("sum(histogram)", completing(MATCH, match(0, 0, 0))),
    ("distinct_openings", completing(MATCH, match(5, 5, 10), distinct_openings=21)),
    ("distinct_games", completing(MATCH, match(5, 5, 10), distinct_games=41)),
    ("seconds", completing(MATCH, match(5, 5, 10), seconds=math.nan)),
    ("games", registering(games=33)),
    ("first_game", registering(first_game=HUGE)),
    ("bytes", registering(bytes=HUGE)),
    ("decisions", registering(decisions=HUGE)),
    ("full_rows", registering(full_rows=481)),
    ("steps", registering(steps=HUGE)),
    ("quality.simulations", registering(quality=replace(QUALITY, simulations=5_000.0))),
    ("quality.repeated", registering(quality=replace(QUALITY, repeated=481))),
    ("len(stats.seat_wins)", registering(stats=replace(STATS, seat_wins=(1, 1, 1)))),
    ("sum(stats.seat_wins)", registering(stats=replace(STATS, seat_wins=(30, 3)))),
    ("sum(stats.victories)", registering(stats=replace(STATS, victories=(33,)))),
    ("stats.moves", registering(stats=replace(STATS, moves=961))),
]

INVALID_REQUESTS: list[tuple[str, c.Command]] = [
    ("full_fraction", adding(SELFPLAY, full_fraction=0.0)),
    ("opponent", adding(SELFPLAY.with_options(SelfplayOptions(opponent="nobody-1")))),
    ("new_rows", adding(TRAINING, new_rows=HUGE)),
    ("games_seen", adding(TRAINING, games_seen=33)),
    ("rows_seen", adding(TRAINING, rows_seen=161)),
    ("learning_rate", adding(TRAINING, learning_rate=math.nan)),
    ("max_reuse", adding(TRAINING, max_reuse=math.inf)),
    ("source_elos", adding(TRAINING, source_elos=(("abc", 2**63),))),
    ("opponent", adding(MATCH, opponent="rating:random-1")),
    ("first_opening", adding(MATCH, first_opening=999_981)),
    ("core_gflops", joining(core_gflops=HUGE)),
    ("gpu_gflops", joining(gpu_gflops=HUGE)),
    ("config", c.SetConfigMode(config=CONFIG + "\n", mode="active", by="n")),
    ("decisions", c.RegisterShard(item=0, claim=0, shard=replace(shard(2), decisions=HUGE))),
    ("steps", c.ImportGames(shard=replace(shard(2), steps=HUGE), written_ms=1, source="x", by="n")),
    (
        "bytes",
        c.ImportNetwork(
            config=CONFIG, model=sha(7), bytes=HUGE, parent=None, state=None, source="x", by="n"
        ),
    ),
]
