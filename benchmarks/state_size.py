"""Measure the size of a full replicated state and the time to snapshot and restore it.

    python -m benchmarks.state_size [--scale 1.0]

Fills every table to its row limit (times `--scale`) with realistic rows, then saves and loads a
snapshot chunk by chunk, as a voter does. Timings use CPU time to reduce noise from other processes.

Exits with status 1 if a step would block the event loop for over 50 ms or the state is too large.
"""

import argparse
import gc
import hashlib
import sys
import time
from collections.abc import Callable

from ringrift.cluster.state.audit import MAX_LINES, AuditLine
from ringrift.cluster.state.commands import SetConfigMode, encode_command
from ringrift.cluster.state.members import MAX_MEMBERS, Abilities, Boot, Member
from ringrift.cluster.state.models import MAX_MODELS, Check, ConfigRow, Model, Verdict
from ringrift.cluster.state.results import Done
from ringrift.cluster.state.sessions import MAX_SESSIONS, WINDOW, CachedResult, Session
from ringrift.cluster.state.shards import MAX_SHARDS, Shard, ShardFacts, Totals
from ringrift.cluster.state.snapshot import Loader
from ringrift.cluster.state.state import MAX_STATE_BYTES, ClusterState
from ringrift.cluster.state.tokens import MAX_TOKENS, Token
from ringrift.cluster.state.work import (
    MAX_ITEMS_V15,
    MAX_LIVE_ITEMS_V15,
    Claim,
    EvaluationOutcome,
    Item,
    SelfplayOutcome,
    SelfplayWork,
    TrainingOutcome,
)
from ringrift.wire.raft import Entry

CLUSTER_ID = "ab" * 16
CONFIGS = [f"{b}_{n}p" for b in ("hex8", "square8", "square19", "hexagonal") for n in (2, 3, 4)]
MAX_STEP_S = 0.05
NODES = 50


def fake_hash(number: int) -> str:
    return hashlib.sha256(number.to_bytes(8, "big")).hexdigest()


def make_shard(number: int) -> Shard:
    facts = ShardFacts(
        sha256=fake_hash(number),
        bytes=61_234,
        config=CONFIGS[number % 12],
        run_id=f"{number // 4:032x}",
        first_game=number % 4 * 32,
        games=32,
        decisions=1_900,
        full_rows=480,
        steps=2_100,
        source=fake_hash(number % 1_000),
    )
    return Shard(
        facts=facts,
        index=number,
        at_ms=1_790_000_000_000,
        item=number,
        late=False,
        maker=f"node-{number % NODES}",
    )


def make_item(number: int, live: bool) -> Item:
    claim = None if live else Claim(number, f"node-{number % NODES}", 3, 1_790_000_000_000)
    payload = SelfplayWork(64, 32, 32, 32, 8, 8, 4, 0.25, fake_hash(number % 1_000))
    return Item(
        id=number,
        config=CONFIGS[number % 12],
        priority=50 + number % 3,
        max_attempts=3,
        timeout_s=7_200,
        payload=payload,
        state="pending" if live else "completed",
        attempts=0,
        claim=claim,
        error=None,
        queued_at_ms=1_790_000_000_000,
        ended_at_ms=None if live else 1_790_000_100_000,
        outcome=None if live else SelfplayOutcome(64, 1_900, 31.5),
    )


def make_model(number: int) -> Model:
    training = TrainingOutcome(
        model=fake_hash(number),
        bytes=1_200_000,
        dataset=fake_hash(number + 1),
        rows=200_000,
        rows_drawn=800_000,
        steps=12_500,
        reuse=4.0,
        policy_loss=2.1,
        value_loss=0.6,
        holdout_policy_loss=2.2,
        holdout_value_loss=0.61,
        parameters_changed=True,
        seconds=300.5,
    )
    match = EvaluationOutcome((3, 9, 8), 20, 40, 55.5)
    checks = (Check("better than random", "lower 95 % bound > 50.0%", "75.0% in 40 games", True),)
    return Model(
        sha256=fake_hash(number),
        config=CONFIGS[number % 12],
        generation=number // 12,
        parent=fake_hash(number - 1),
        index=number,
        at_ms=1_790_000_000_000,
        item=number,
        maker=f"node-{number % NODES}",
        games_seen=number,
        rows_seen=number,
        training=training,
        matches={"random-1": match, "heuristic-1": match},
        verdict=Verdict("rejected", fake_hash(1), checks, "not better than the champion"),
    )


def build_full_state(scale: float) -> ClusterState:
    """Return a state with every table filled to `scale` times its row limit."""
    state = ClusterState()
    count = lambda limit: int(limit * scale)  # noqa: E731
    abilities = Abilities(kinds=("selfplay",), slots=16, cores=16, memory_bytes=1 << 36, gpu="H100")
    boot = Boot(boot=3, nonce="0" * 32, version="0.1.0", supports=1, abilities=abilities)
    for number in range(count(MAX_MEMBERS)):
        name = f"node-{number}"
        state.members.rows[name] = Member(
            id=name,
            name=name,
            role="voter" if number < 7 else "node",
            key=fake_hash(number),
            boot_record=boot,
            joined_at_ms=1_790_000_000_000,
        )
    for number in range(count(MAX_TOKENS)):
        token = Token(role="node", member=None, created_at_ms=1_790_000_000_000, lifetime_s=900)
        state.tokens.rows[fake_hash(number)] = token
    for number in range(1, count(MAX_SESSIONS) + 1):
        cached = tuple(CachedResult(n, n, Done(f"selfplay #{n} is completed")) for n in range(1, 5))
        if number <= NODES:
            cached = tuple(
                CachedResult(n, n, Done(f"selfplay #{n} is done")) for n in range(1, WINDOW + 1)
            )
        owner = f"node-{number}"
        row = Session(id=number, owner=owner, boot=3, last_index=cached[-1].index, kept=cached)
        state.sessions.rows[number] = row
    for number in range(1, count(MAX_MODELS) + 1):
        state.models.rows[fake_hash(number)] = make_model(number)
        state.models.index_row(state.models.rows[fake_hash(number)])
    for number in range(count(MAX_SHARDS)):
        row = make_shard(number)
        state.shards.rows[row.facts.sha256] = row
        state.shards.index_row(row)
    for config in CONFIGS:
        shards = [r.facts for r in state.shards.rows.values() if r.facts.config == config]
        state.shards.totals[config] = Totals(
            shards=len(shards),
            games=sum(facts.games for facts in shards),
            decisions=sum(facts.decisions for facts in shards),
            full_rows=sum(facts.full_rows for facts in shards),
            steps=sum(facts.steps for facts in shards),
            bytes=sum(facts.bytes for facts in shards),
        )
        state.configs.rows[config] = ConfigRow(name=config, mode="active", generation=900)
    items = count(MAX_ITEMS_V15)
    for number in range(1, items + 1):
        row = make_item(number, live=number > items - count(MAX_LIVE_ITEMS_V15))
        state.work.rows[number] = row
        state.work.index_row(row)
    for number in range(1, count(MAX_LINES) + 1):
        line = AuditLine(1_790_000_000_000, "alice", "cancel_work item=4711", "is cancelled", False)
        state.audit.rows[number] = line
        state.audit.index_row(number)
    state.index, state.term, state.voters = max(items, count(MAX_LINES)), 3, ("node-0",)
    return state


class Stopwatch:
    """Maximum and total CPU time per named operation."""

    def __init__(self) -> None:
        self.longest: dict[str, float] = {}
        self.total: dict[str, float] = {}

    def __call__[T](self, name: str, function: Callable[[], T]) -> T:
        start = time.thread_time()
        result = function()
        elapsed = time.thread_time() - start
        self.longest[name] = max(elapsed, self.longest.get(name, 0.0))
        self.total[name] = self.total.get(name, 0.0) + elapsed
        return result


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--scale", type=float, default=1.0)
    holder = [build_full_state(parser.parse_args().scale)]
    print_sizes(holder[0])
    watch = Stopwatch()
    chunks = dump_snapshot(holder[0], watch)
    copy = load_snapshot(chunks, watch)
    assert copy.digest() == holder[0].digest()
    apply_entries(copy, watch)
    watch("check invariants (tests only)", copy.check)
    watch("free the old state", holder.clear)
    print(f"{len(chunks)} chunks, {sum(map(len, chunks)) / 2**20:.1f} MiB")
    for name, longest in watch.longest.items():
        print(f"    {name:30} max {longest * 1e3:7.2f} ms, total {watch.total[name] * 1e3:7.0f} ms")
    too_long = [n for n, s in watch.longest.items() if s > MAX_STEP_S and "tests" not in n]
    return 1 if too_long or copy.size_bytes > MAX_STATE_BYTES else 0


def print_sizes(state: ClusterState) -> None:
    rows = sum(len(table) for table in state.tables().values())
    print(f"{rows} rows, {state.size_bytes / 2**20:.1f} MiB of {MAX_STATE_BYTES / 2**20:.0f}")
    for name, table in state.tables().items():
        print(f"    {name:9} {len(table):6} rows {table.bytes / max(1, len(table)):6.0f} bytes/row")


def dump_snapshot(state: ClusterState, watch: Stopwatch) -> list[bytes]:
    gc.collect()
    snapshot, chunks = watch("start a snapshot", lambda: state.snapshot(CLUSTER_ID)), list[bytes]()
    while (chunk := watch("dump a chunk", lambda: next(snapshot, None))) is not None:
        chunks.append(chunk)
    return chunks


def load_snapshot(chunks: list[bytes], watch: Stopwatch) -> ClusterState:
    loader = Loader(CLUSTER_ID)
    for chunk in chunks:
        watch("load a chunk", lambda chunk=chunk: loader.feed(chunk))
    return watch("restore the state", lambda: ClusterState.from_snapshot(loader))


def apply_entries(state: ClusterState, watch: Stopwatch) -> None:
    command = encode_command(SetConfigMode(config="hex8_2p", mode="paused", by="alice"))
    for number in range(200):
        entry = Entry(state.index + 1, 3, 0, 1, 1_000 + number, command)
        watch("apply an entry", lambda entry=entry: state.apply(entry))
        watch("digest", state.digest)


if __name__ == "__main__":
    sys.exit(main())
