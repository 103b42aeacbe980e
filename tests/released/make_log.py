"""Record Raft log fixtures with the current version; see README.md."""

import random
import sys
import typing
from pathlib import Path

from msgspec import UNSET
from msgspec.structs import replace

from ringrift.base.disk import RealDisk
from ringrift.cluster.state import commands as c
from ringrift.cluster.state import formats
from ringrift.cluster.state.models import Verdict
from ringrift.cluster.state.results import Done, ShardKept
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import EvaluationWork, Needs, SelfplayOptions
from ringrift.node.raft.ready import HardState, Ready
from ringrift.node.raft.storage import Storage, bootstrap_empty_storage
from ringrift.wire.job import GameStats, ShardQuality
from ringrift.wire.presets import TRUNKS
from ringrift.wire.raft import Entry
from tests.support.cluster.state.cluster import (
    CLUSTER_ID,
    CONFIG,
    SELFPLAY,
    Ledger,
    apply_random_commands,
    join_command,
    make_boot,
    match,
    sha,
    shard,
    training,
    training_outcome,
)
from tests.support.released.scenarios import (
    cpu_champions,
    cpu_title_history,
    dropped_games,
    endorsements_and_evidence_files,
    known_answer_checks,
    lookahead_versions,
    panels_and_quarantine,
    refills_fallback_and_frozen_matches,
    reusable_tokens_and_departures,
    rollback,
    stored_titles,
    training_tracks,
    transfers,
)
from tests.support.released.transcript import Transcript

SNAPSHOT, ENTRIES = 1_000, 1_400


def build_format_1() -> list[Entry]:
    """Format 1: every command, both applied and refused, and one promotion."""
    ledger = Ledger.bootstrap(1)
    voters = Entry(4, 1, 900, 0, 0, c.encode_command(c.ChangeVoters()), ("m", "n", "o"))
    ledger.entries.append(voters)
    ledger.state.apply(voters)
    model = ledger.publish(5)
    ledger.record(model, "random-1", 1, 4, 15)
    ledger.record(model, "heuristic-1", 2, 8, 10)
    verdict = Verdict(decision="promoted", against=None, checks=(), reason="better than random")
    ledger.do(c.Promote(config=CONFIG, model=model, verdict=verdict))
    ledger.submit(0, 0, c.NoOp())
    ledger.do(c.TransferLeadership(term=1, to="m", by="n"))
    ledger.do(c.RaiseFormat(format=1, by="n"))
    ledger.do(c.RaiseFormat(format=2, by="n"))
    apply_random_commands(ledger, random.Random(0), ENTRIES - len(ledger.entries))
    made = {type(c.decode_command(entry.command)) for entry in ledger.entries}
    assert made == {it for it in typing.get_args(c.Command) if it.__name__ not in formats.SINCE}
    return [replace(entry, term=1 if entry.index <= SNAPSHOT else 2) for entry in ledger.entries]


def make_ledger(state_format: int) -> Ledger:
    """Create a single-voter ledger in the given state format."""
    ledger = Ledger.bootstrap(1)
    ledger.do(join_command("n", supports=state_format))
    voters = Entry(ledger.state.index + 1, 1, 900, 0, 0, c.encode_command(c.ChangeVoters()), ("n",))
    ledger.entries.append(voters)
    ledger.state.apply(voters)
    assert isinstance(ledger.do(c.RaiseFormat(format=state_format, by="n")), Done)
    return ledger


def build_format_2() -> list[Entry]:
    """Format 2: partial matches and lost shards."""
    ledger = make_ledger(2)
    champion, model = ledger.publish(5), ledger.publish(6)
    verdict = Verdict(decision="promoted", against=None, checks=(), reason="better than random")
    ledger.do(c.Promote(config=CONFIG, model=champion, verdict=verdict))
    for first in (0, 20):
        work = EvaluationWork(model, champion, 20, 32, first_opening=first)
        item, claimed = ledger.add(work), ledger.claim()
        ledger.do(c.CompleteWork(item=item, claim=claimed.claim, outcome=match(4, 9, 7)))
    ledger.register(2)
    ledger.do(c.ForgetShards(shards=(sha(1),)))
    return ledger.entries


def build_format_3() -> list[Entry]:
    """Format 3: replicas, signers, retirement and manual promotion."""
    ledger = make_ledger(3)
    record = replace(make_boot(supports=3), signs=True, ephemeral=True)
    ledger.do(c.JoinMember(node="m", name="m", boot_record=record))
    former, model = ledger.publish(5, state=sha(105)), ledger.publish(6, state=sha(106))
    for number in range(2, 6):
        ledger.register(number)
    ledger.do(c.ReportFiles(node="m", has=(sha(1), sha(2), sha(3), model, sha(106))))
    ledger.do(c.ReportFiles(node="n", lacks=(sha(3), sha(4), sha(105))))
    for chosen in (former, None, model):
        ledger.do(c.SetChampion(config=CONFIG, model=chosen, reason="by hand", by="n"))
    for number in (7, 8, 9):
        verdict = Verdict("rejected", model, (), "")
        newest = ledger.publish(number, state=sha(100 + number))
        ledger.do(c.Reject(config=CONFIG, model=newest, verdict=verdict))
    item, claimed = ledger.add(training((sha(5),), model)), ledger.claim()
    back = c.ReturnWork(item=item, claim=claimed.claim, reason="it drains", left=sha(200))
    assert isinstance(ledger.do(back), Done)
    ledger.do(c.RetireModels(models=(former, sha(7), sha(9))))
    ledger.do(c.RetireShards(config=CONFIG, shards=(sha(1), sha(2))))
    for size in ("32", "128"):
        ledger.do(c.ShareSettings(values=(("pipeline.batch_size", size),), by="n"))
    return ledger.entries


def build_format_4() -> list[Entry]:
    """Format 4: imports and individual circuit breaker resets."""
    ledger = make_ledger(4)
    ledger.do(c.ImportGames(shard=shard(2), written_ms=7, source="last winter", by="n"))
    ledger.do(c.ImportGames(shard=shard(2), written_ms=7, source="once more", by="n"))
    for model, parent, state in ((5, None, sha(105)), (6, sha(5), None)):
        ledger.do(
            c.ImportNetwork(
                config=CONFIG, model=sha(model), bytes=1000 + model, parent=parent, state=state,
                source="gpu-3", by="n",
            )
        )  # fmt: skip
    ledger.record(sha(5), "random-1", 1, 4, 15)
    ledger.publish(7, parent=sha(6))
    ledger.do(c.SetChampion(config=CONFIG, model=sha(5), reason="by hand", by="n"))
    ledger.do(c.ReportFiles(node="n", lacks=(sha(6),)))
    ledger.do(c.ResetCircuits(node="n", circuit="training", by="n"))
    return ledger.entries


def build_format_5() -> list[Entry]:
    """Format 5: dropping a GPU requirement."""
    ledger = make_ledger(5)
    _, item = [ledger.add(needs=Needs(gpu=True, memory_bytes=7)) for _ in range(2)]
    assert isinstance(ledger.do(c.ReleaseWork(item=item, card=True)), Done)
    ledger.claim(slots=2)
    return ledger.entries


def build_format_6() -> list[Entry]:
    """Format 6: warm starts, shard quality and architecture names."""
    ledger = make_ledger(6)
    item, claimed = ledger.add(replace(SELFPLAY, teacher="heuristic-3")), ledger.claim()
    for number, quality in ((2, ShardQuality(32.0, 0.75, 11)), (3, ShardQuality(None, None, 0))):
        facts = replace(shard(number), quality=quality)
        register = c.RegisterShard(item=item, claim=claimed.claim, shard=facts)
        assert isinstance(ledger.do(register), ShardKept)
    # A resubmission and a new shard, both without quality metrics.
    assert isinstance(ledger.register(2, item, claimed.claim), ShardKept)
    assert isinstance(ledger.register(4, item, claimed.claim), ShardKept)
    for model, architecture in ((5, "4 × 48"), (6, UNSET)):
        item, claimed = ledger.add(training((sha(2),)), priority=99), ledger.claim()
        outcome = replace(training_outcome(sha(model)), architecture=architecture)
        done = c.CompleteWork(item=item, claim=claimed.claim, outcome=outcome)
        assert isinstance(ledger.do(done), Done)
    return ledger.entries


def build_format_7() -> list[Entry]:
    """Format 7: training jobs that specify a preset."""
    ledger = make_ledger(7)
    ledger.register(2)
    ledger.register(3)
    for model, preset in ((5, "v2"), (6, UNSET)):
        work = replace(training((sha(2),)), preset=preset)
        item, claimed = ledger.add(work), ledger.claim()
        done = c.CompleteWork(item=item, claim=claimed.claim, outcome=training_outcome(sha(model)))
        assert isinstance(ledger.do(done), Done)
    ledger.add(replace(training((sha(3),)), preset="v3"))
    return ledger.entries


def build_format_8() -> list[Entry]:
    """Format 8: the exit reason of the previous boot."""
    ledger = make_ledger(8)
    for boot, after in ((1, UNSET), (2, "killed by SIGKILL")):
        record = replace(make_boot(boot, supports=8), after=after)
        ledger.do(c.JoinMember(node="m", name="m", boot_record=record))
    return ledger.entries


def build_format_9() -> list[Entry]:
    """Format 9: presets with lookahead features."""
    ledger = make_ledger(9)
    ledger.register(2)
    ledger.add(replace(training((sha(2),)), preset="scout"))
    return ledger.entries


def build_format_10() -> list[Entry]:
    """Format 10: dropped games, departed members, reusable tokens and rollback."""
    log = Transcript(10)
    log.set_voters("n")
    for scenario in (dropped_games, reusable_tokens_and_departures, rollback, transfers):
        scenario(log)
    return log.entries


def build_format_11() -> list[Entry]:
    """Format 11: result codes and setting history, after rows that format 10 stored as text."""
    log = Transcript(10)
    log.set_voters("n")
    log.do(c.ShareSettings(values=(("pipeline.batch_size", "32"),), by="n"))
    log.join("n", supports=11)
    log.do(c.RaiseFormat(format=11, by="n"))
    log.do(c.ShareSettings(values=(("pipeline.batch_size", "16"),), by="n"))
    log.do(c.ExpireClaim(item=log.add(attempts=1), claim=log.claim().claim))
    rollback(log)
    return log.entries


def build_format_12() -> list[Entry]:
    """Format 12: job options, game statistics and transfers."""
    log = Transcript(12)
    log.set_voters("n")
    transfers(log)
    facts = replace(shard(2), quality=ShardQuality(32.0, 0.5, 3))
    stats = GameStats(seat_wins=(4, 12), victories=(20, 12, 0, 0, 0), moves=2_000)
    log.do(c.RegisterShard(item=1, claim=1, shard=replace(facts, stats=stats)))
    log.add(SELFPLAY.with_options(SelfplayOptions(1.5, "heuristic-1", 0.25)))
    log.add(training((sha(2),)).with_weighting("late_game"))
    return log.entries


def build_format_13() -> list[Entry]:
    """Format 13: training tracks, a self-play model for CPUs and measured speeds."""
    log = Transcript(13)
    log.set_voters("n")
    training_tracks(log)
    return log.entries


def build_format_14() -> list[Entry]:
    """Format 14: a certified promotion, an open panel and a quarantined node."""
    log = Transcript(14)
    log.set_voters("n")
    panels_and_quarantine(log)
    return log.entries


def build_format_15() -> list[Entry]:
    """Format 15: a refilled panel that fell back, a frozen match and failure streaks."""
    log = Transcript(15)
    log.set_voters("n")
    refills_fallback_and_frozen_matches(log)
    return log.entries


def build_format_15_evidence() -> list[Entry]:
    """Format 15: an endorsed promotion whose verdict has moved to an evidence file."""
    log = Transcript(15)
    log.set_voters("n")
    endorsements_and_evidence_files(log)
    return log.entries


def build_format_16_cpu() -> list[Entry]:
    """Format 16: a CPU champion, a shard's cost, and two tracks that train on one node."""
    log = Transcript(16)
    log.set_voters("n")
    cpu_champions(log)
    return log.entries


def build_format_16() -> list[Entry]:
    """Format 16: passed and failed checks, withdrawn results and the tallies behind a verdict."""
    log = Transcript(16)
    log.set_voters("n")
    known_answer_checks(log)
    return log.entries


def build_format_17_titles() -> list[Entry]:
    """Format 17: a CPU champion that was promoted, rolled back and promoted again."""
    log = Transcript(17)
    log.set_voters("n")
    cpu_title_history(log)
    return log.entries


def build_format_17() -> list[Entry]:
    """Format 17: an imported model with version 2 of the lookahead features."""
    log = Transcript(17)
    log.set_voters("n")
    lookahead_versions(log)
    return log.entries


def build_format_18() -> list[Entry]:
    """Format 18: recorded tests, a withdrawn stand-in, and a CPU champion that became champion."""
    log = Transcript(18)
    log.set_voters("n")
    stored_titles(log)
    return log.entries


def build_format_19() -> list[Entry]:
    """Format 19: a claim with its job's duration."""
    ledger = make_ledger(19)
    ledger.record(ledger.publish(5), "heuristic-2", 0, 0, 20)
    return ledger.entries


def build_format_19_search() -> list[Entry]:
    """Format 19: a self-play item with a search rule."""
    ledger = make_ledger(19)
    ledger.add(SELFPLAY.with_options(SelfplayOptions(rule="best-first")))
    return ledger.entries


def build_format_19_models() -> list[Entry]:
    """Format 19: an import that continues its training, and a served rating match against it."""
    ledger = make_ledger(19)
    imported = c.ImportNetwork(
        config=CONFIG,
        model=sha(4),
        bytes=5_000,
        parent=None,
        state=None,
        source="run",
        architecture=TRUNKS["scout"],
        by="n",
        earlier_games=5_000,
    )
    ledger.do(imported)
    model = ledger.publish(5)
    ledger.do(c.SetChampion(config=CONFIG, model=model, reason="test", by="n"))
    item = ledger.add(EvaluationWork(model, sha(4), 20, 32, None, 0, "automatic"), priority=1000)
    ledger.do(c.CompleteWork(item=item, claim=ledger.claim().claim, outcome=match(2, 10, 8)))
    return ledger.entries


def write_entries(directory: Path, entries: list[Entry]) -> None:
    disk = RealDisk(directory)
    bootstrap_empty_storage(disk, CLUSTER_ID, "n")
    storage, _ = Storage.recover(disk, CLUSTER_ID, "n")
    storage.write(Ready(1, hard_state=HardState(1, "n"), entries=tuple(entries)))
    storage.sync()
    storage.seal()
    state = ClusterState()
    for entry in entries:
        state.apply(entry)
    print(disk.names(), state.index, state.digest())


def main(directory: Path) -> None:
    entries = build_format_1()
    disk = RealDisk(directory)
    bootstrap_empty_storage(disk, CLUSTER_ID, "n")
    storage, _ = Storage.recover(disk, CLUSTER_ID, "n", segment_bytes=64_000)
    state = ClusterState()
    for entry in entries[:SNAPSHOT]:
        state.apply(entry)
    storage.write(Ready(1, hard_state=HardState(1, "m"), entries=tuple(entries[:SNAPSHOT])))
    storage.sync()
    chunks = list(state.snapshot(CLUSTER_ID))
    for number, chunk in enumerate(chunks):
        storage.store_chunk(SNAPSHOT, number, chunk, final=number == len(chunks) - 1)
    storage.write(Ready(2, entries=tuple(replace(entry, term=1) for entry in entries[SNAPSHOT:])))
    storage.sync()
    cut = Ready(3, HardState(2, "n"), truncate_after=SNAPSHOT, entries=tuple(entries[SNAPSHOT:]))
    storage.write(cut)
    storage.sync()
    storage.seal()
    for entry in entries[SNAPSHOT:]:
        state.apply(entry)
    print(disk.names(), state.index, state.marks, state.digest())


if __name__ == "__main__":
    made = Path(sys.argv[1])
    later = {
        "format-2": build_format_2,
        "format-3": build_format_3,
        "format-4": build_format_4,
        "format-5": build_format_5,
        "format-6": build_format_6,
        "format-7": build_format_7,
        "format-8": build_format_8,
        "format-9": build_format_9,
        "format-10": build_format_10,
        "format-11": build_format_11,
        "format-12": build_format_12,
        "format-13": build_format_13,
        "format-14": build_format_14,
        "format-15": build_format_15,
        "format-15-evidence": build_format_15_evidence,
        "format-16": build_format_16,
        "format-16-cpu": build_format_16_cpu,
        "format-17": build_format_17,
        "format-17-titles": build_format_17_titles,
        "format-18": build_format_18,
        "format-19": build_format_19,
        "format-19-search": build_format_19_search,
        "format-19-models": build_format_19_models,
    }
    write_entries(made, later[made.name]()) if made.name in later else main(made)
