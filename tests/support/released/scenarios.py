"""Command sequences that reach every string stored in the replicated state; see README.md.

Do not edit a scenario that has been recorded. Add another, then run this file to record it.
"""

from collections.abc import Callable
from pathlib import Path

from msgspec.structs import replace

from ringrift.cluster.state import commands as c
from ringrift.cluster.state import formats
from ringrift.cluster.state.evidence_files import encode_evidence_file, hash_evidence_file
from ringrift.cluster.state.members import Reach, Role
from ringrift.cluster.state.models import Check, Verdict
from ringrift.cluster.state.work import (
    GROWTH_TRACK,
    EqualTime,
    EvaluationWork,
    Needs,
    Payload,
    TransferOutcome,
    TransferWork,
)
from ringrift.consensus import Evidence, PanelMember, SigningKey, Task, TaskResult, Terms
from ringrift.wire.endorsements import Endorsement
from ringrift.wire.hashgraph import Event
from ringrift.wire.job import GameStats, ShardQuality
from ringrift.wire.votes import sign_vote
from tests.support.cluster.state.cluster import (
    CONFIG,
    SELFPLAY,
    SELFPLAY_DONE,
    make_abilities,
    match,
    sha,
    shard,
    training,
    training_outcome,
)
from tests.support.cluster.state.invalid_reports import (
    INVALID_REPORTS,
    INVALID_REQUESTS,
    MATCH,
    MODEL,
    completing,
    trained,
)
from tests.support.paths import ROOT
from tests.support.released.transcript import Scenario, Transcript, render

TRANSCRIPTS = ROOT / "tests/released/transcripts"
OTHER_CONFIG = "square8_2p"
UNKNOWN_ITEM = 999
# Unlike `sha()`, these differ in the leading digits, which messages quote.
A, B, C, D, E = (digit * 64 for digit in "abcde")

FIRST_FORMAT: dict[Scenario, int] = {}


def since(state_format: int) -> Callable[[Scenario], Scenario]:
    """Register a scenario for this state format and all later ones."""

    def register(scenario: Scenario) -> Scenario:
        FIRST_FORMAT[scenario] = state_format
        return scenario

    return register


def transcript_path(scenario: Scenario) -> Path:
    return TRANSCRIPTS / f"{scenario.__name__}.txt"


def add_work(payload: Payload = SELFPLAY, **fields: object) -> c.AddWork:
    command = c.AddWork(
        config=CONFIG, payload=payload, priority=50, max_attempts=1, timeout_s=60, by="n"
    )
    return replace(command, **fields)


def admit(log: Transcript, member: str, role: Role, key: str, only: str | None = None) -> str:
    """Create a token, try to admit a member with it, and return the token."""
    token = sha(log.state.index)[::-1]
    log.do(c.CreateToken(token=token, role=role, lifetime_s=60, member=only, by="n"))
    log.do(c.AdmitMember(token=token, member=member, name=f"{member}-name", key=key, by="n"))
    return token


def publish(log: Transcript, model: str, parent: str | None = None) -> None:
    log.publish(int(model, 16), parent=parent, state=model[:-1] + "0")


def promote(model: str, against: str | None) -> c.Promote:
    checks = (Check("score", "> 0.5", "0.7", True),)
    return c.Promote(config=CONFIG, model=model, verdict=Verdict("promoted", against, checks, "R"))


def reject(model: str, decision: str = "rejected") -> c.Reject:
    return c.Reject(config=CONFIG, model=model, verdict=Verdict(decision, None, (), "R"))


@since(1)
def sessions(log: Transcript) -> None:
    log.do(c.NoOp())
    log.do(c.OpenSession(owner="m", boot=2))
    session = log.state.index
    log.do(c.OpenSession(owner="m", boot=1))
    with log.limit("MAX_SESSIONS", 2):
        log.do(c.OpenSession(owner="o", boot=1))
    log.do(c.ExpireSession(session=session, last_index=1))
    log.twice(c.ExpireSession(session=session, last_index=session))
    command = c.EvictWork(items=(UNKNOWN_ITEM,))
    log.submit(session, 1, command)
    with log.limit("WINDOW", len(log.state.sessions.rows[1].kept)):
        log.do(command)
        log.submit(1, 1, command)


@since(1)
def voters(log: Transcript) -> None:
    log.do(c.ChangeVoters())
    log.do(c.TransferLeadership(term=1, by="n"))
    for node in "mopqr":
        log.join(node)
    log.set_voters("m", "n")
    for target in (None, "m", "o"):
        log.do(c.TransferLeadership(term=1, to=target, by="n"))
    log.do(c.RevokeMember(member="m", by="n"))
    log.twice(c.SetTiming(timing="wan", by="n"))
    log.do(c.RaiseFormat(format=1000, by="n"))
    log.do(c.RaiseFormat(format=1000, without=("m", "o", "p"), by="n"))


@since(1)
def joining(log: Transcript) -> None:
    log.join("m", boot=2)
    log.join("m", boot=2)
    log.join("m", boot=1)
    log.join("m", boot=2, nonce="f" * 32)
    log.join("m", key=A)
    log.join("o", key=A)
    with log.limit("MAX_MEMBERS", 2):
        log.join("o")
        admit(log, "o", "node", A)
    log.join("o", reach=Reach(anchors=("n",)))
    for relays in (("n", "n"), ("x",), ("m",), ("n",)):
        log.join("o", reach=Reach(inbound=False, anchors=relays))
    for _ in range(2):
        log.add(target="m")
    log.claim(node="m", boot=2)
    log.join("m", boot=3)
    log.claim(node="m", boot=3)
    log.twice(c.RevokeMember(member="m", by="n"))
    log.join("m", boot=4)
    log.do(c.OpenSession(owner="m", boot=4))
    log.do(c.RestartNode(node="n", by="m"))


@since(1)
def tokens(log: Transcript) -> None:
    token = admit(log, "m", "node", A)
    log.do(c.CreateToken(token=token, role="node", lifetime_s=60, by="n"))
    with log.limit("MAX_TOKENS", 1):
        admit(log, "o", "node", B)
    for member in "mo":
        log.do(c.AdmitMember(token=token, member=member, name="name", key=A, by="n"))
    log.twice(c.ExpireToken(token=token, by="n"))
    admit(log, "o", "node", B, only="p")
    admit(log, "m", "node", B)
    admit(log, "m", "node", B, only="m")
    admit(log, "n", "node", B, only="n")
    admit(log, "o", "node", A)
    admit(log, "n", "voter", B, only="n")


@since(1)
def roles(log: Transcript) -> None:
    admit(log, "ada", "operator", A)
    admit(log, "bob", "viewer", B)
    log.do(c.RestartNode(node="n", by="bob"))
    log.do(c.RestartNode(node="bob", by="ada"))
    log.join("bob", key=B)
    for member in ("x", "n", "ada"):
        log.do(c.RevokeMember(member=member, by="n"))
        log.do(c.ChangeRole(member=member, role="node", by="n"))
    log.twice(c.ChangeRole(member="bob", role="operator", by="n"))


@since(1)
def node_modes(log: Transcript) -> None:
    for node in "nx":
        log.twice(c.SetNodeMode(node=node, mode="draining", deadline_s=30, by="n"))
        log.do(c.ClaimWork(node=node, boot=1, kinds=("selfplay",), slots=1))
        log.do(c.SetNodeMode(node=node, mode="active", by="n"))
        log.do(c.RestartNode(node=node, by="n"))
        log.do(c.ResetCircuits(node=node, by="n"))
    log.twice(c.SetConfigMode(config=CONFIG, mode="paused", by="n"))


@since(1)
def queueing(log: Transcript) -> None:
    log.do(add_work(config=OTHER_CONFIG))
    log.do(add_work(depends_on=(UNKNOWN_ITEM,)))
    log.do(add_work(target="x"))
    log.do(add_work(replace(SELFPLAY, weights=A)))
    log.do(add_work(needs=Needs(gpu=True, memory_bytes=7), target="n"))
    item = log.state.index
    is_large = log.format >= formats.LARGE_QUEUES
    live_limit = "MAX_LIVE_ITEMS_V15" if is_large else "MAX_LIVE_ITEMS_V3"
    with log.limit("MAX_LIVE_ITEMS", 1), log.limit(live_limit, 1):
        log.do(add_work())
    with log.limit("MAX_PENDING", {"selfplay": 1}):
        log.do(add_work())
    with log.limit("MAX_ITEMS_V15" if is_large else "MAX_ITEMS", 1):
        log.do(add_work())
    with log.limit("MAX_STATE_BYTES", 1_000_000), log.limit("RESERVE_BYTES", 999_999):
        log.do(add_work())
    dependent = log.add(after=(item,))
    log.add(after=(dependent,))
    log.do(c.RetryWork(item=item, by="n"))
    for target in (item, dependent, UNKNOWN_ITEM):
        log.twice(c.ReleaseWork(item=target))
        log.twice(c.CancelWork(item=target, by="n"))
        log.twice(c.RetryWork(item=target, by="n"))
    log.do(add_work(depends_on=(item, dependent)))
    log.do(c.EvictWork(items=(item, dependent, UNKNOWN_ITEM)))


@since(1)
def claims(log: Transcript) -> None:
    item = log.add(attempts=3)
    log.add(after=(item,))
    log.twice(c.ReturnWork(item=item, claim=log.claim().claim, reason="R"))
    log.do(c.ExpireClaim(item=item, claim=log.claim().claim))
    log.do(c.ReapClaim(item=item, claim=log.claim().claim))
    log.do(c.FailWork(item=item, claim=log.claim().claim, reason="R"))
    item = log.add()
    complete = c.CompleteWork(item=item, claim=log.claim().claim, outcome=SELFPLAY_DONE)
    log.do(replace(complete, item=UNKNOWN_ITEM))
    log.do(replace(complete, claim=1))
    log.do(replace(complete, outcome=training_outcome(A)))
    log.twice(complete)


@since(1)
def claim_rejections(log: Transcript) -> None:
    publish(log, A)
    log.join("m", abilities=make_abilities(kinds=("selfplay",)))
    item = log.add()
    log.do(c.FailWork(item=item, claim=log.claim().claim, reason="R"))
    log.do(c.SetConfigMode(config=OTHER_CONFIG, mode="paused", by="n"))
    log.add(config=OTHER_CONFIG)
    log.add(needs=Needs(gpu=True))
    log.add(needs=Needs(memory_bytes=1 << 50))
    log.add(target="m")
    log.add(after=(item,))
    for opponent in ("random-1", "heuristic-1"):
        log.add(EvaluationWork(A, opponent, 20, 32))
    log.add()
    log.claim()
    log.claim(node="m")
    log.do(c.ClaimWork(node="n", boot=1, kinds=("training",), slots=1))


@since(1)
def shards(log: Transcript) -> None:
    facts = replace(shard(1), sha256=A, run_id=C[:32])
    item = log.add()
    register = c.RegisterShard(item=item, claim=log.claim().claim, shard=facts)
    log.twice(register)
    log.do(replace(register, shard=replace(facts, games=1)))
    log.do(replace(register, shard=replace(facts, sha256=B, first_game=5)))
    log.do(replace(register, shard=replace(facts, config=OTHER_CONFIG)))
    log.do(replace(register, shard=replace(facts, config=OTHER_CONFIG), item=0))
    with log.limit("MAX_SHARDS", 1):
        log.register(2)
    log.register(2)


@since(1)
def training_jobs(log: Transcript) -> None:
    publish(log, A)
    log.do(add_work(training((B,))))
    log.do(add_work(training((sha(1),), parent=B)))
    log.twice(add_work(replace(training((sha(1),), parent=A), rollback="R")))
    claimed = log.claim()
    complete = c.CompleteWork(
        item=claimed.items[0], claim=claimed.claim, outcome=training_outcome(A)
    )
    with log.limit("MAX_MODELS", 1):
        log.do(complete)
    log.do(complete)


@since(1)
def promotion(log: Transcript) -> None:
    for model in (A, B, C):
        publish(log, model)
    log.do(add_work(EvaluationWork(A, D, 20, 32)))
    evaluate = add_work(EvaluationWork(A, B, 20, 32))
    log.twice(evaluate)
    claimed = log.claim()
    for outcome in (match(0, 0, 0), match(1, 4, 15)):
        log.do(c.CompleteWork(item=claimed.items[0], claim=claimed.claim, outcome=outcome))
    log.do(evaluate)
    log.do(promote(A, against=B))
    for model in (A, D):
        log.twice(c.SetGenerator(config=CONFIG, model=model, reason="R"))
        log.twice(promote(model, against=None))
    log.do(reject(B, "promoted"))
    log.twice(reject(B))
    log.do(reject(C, "undecided"))


@since(2)
def partial_matches_and_lost_shards(log: Transcript) -> None:
    log.join("m", supports=1)
    publish(log, A)
    log.twice(add_work(EvaluationWork(A, "random-1", 20, 32, first_opening=0)))
    log.twice(c.ForgetShards(shards=(sha(1),)))


@since(3)
def shared_settings(log: Transcript) -> None:
    values = (("pipeline.batch_size", "32"), ("pipeline.network", '"v2"'))
    log.twice(c.ShareSettings(values=values, by="n"))
    with log.limit("MAX_SETTINGS", 2):
        log.do(c.ShareSettings(values=(("pipeline.max_reuse", "2"),), by="n"))
    # Long text is truncated, and any value of 64 characters is abbreviated like a hash.
    for value in ("null", "1" * 34, "1" * 400):
        log.do(c.ShareSettings(values=(("pipeline.batch_size", value),), by="n"))


@since(3)
def manual_promotion(log: Transcript) -> None:
    publish(log, A)
    publish(log, B, parent=A)
    log.do(c.SetGenerator(config=CONFIG, model=B, reason="R"))
    log.do(c.SetChampion(config=OTHER_CONFIG, model=A, reason="R", by="n"))
    for model in (A, B, B, A, C, None):
        log.do(c.SetChampion(config=CONFIG, model=model, reason="R", by="n"))


@since(3)
def retention(log: Transcript) -> None:
    log.join("m", signs=False, ephemeral=True)
    for model in (A, B, C):
        publish(log, model)
        log.do(reject(model))
    for node in "mx":
        log.do(c.ReportFiles(node=node, has=(sha(1), A, A[:-1] + "0"), lacks=(B,)))
    log.do(c.RetireModels(models=(A, B, C)))
    log.twice(c.RetireShards(config=CONFIG, shards=(sha(1),)))
    log.register(1)


@since(4)
def imports(log: Transcript) -> None:
    games = c.ImportGames(shard=replace(shard(1), sha256=D), written_ms=7, source="S", by="n")
    log.twice(games)
    log.do(replace(games, shard=shard(1)))
    log.register(2)
    with log.limit("MAX_REMEMBERED_BYTES", 0):
        for retired in (D, sha(2)):
            log.do(c.RetireShards(config=CONFIG, shards=(retired,)))
    log.do(games)
    model = c.ImportNetwork(config=CONFIG, model=A, bytes=9, parent=B, state=C, source="S", by="n")
    log.twice(model)
    log.do(replace(model, config=OTHER_CONFIG))
    with log.limit("MAX_MODELS", 1):
        log.do(replace(model, model=B))
    log.do(c.ResetCircuits(node="n", circuit="training", by="n"))


@since(9)
def optional_fields(log: Transcript) -> None:
    log.join("m", after="R")
    item = log.add(replace(SELFPLAY, teacher="heuristic-3"), needs=Needs(gpu=True))
    log.do(c.ReleaseWork(item=item, card=True))
    claim = log.claim().claim
    facts = replace(shard(1), quality=ShardQuality(32.0, 0.75, 11))
    log.do(c.RegisterShard(item=item, claim=claim, shard=facts))
    log.do(c.ReturnWork(item=item, claim=claim, reason="R", left=B))
    log.publish(5, architecture="4 × 48")
    log.do(add_work(replace(training((sha(1),)), preset="scout")))
    log.do(
        c.ImportNetwork(
            config=CONFIG,
            model=A,
            bytes=9,
            parent=None,
            state=None,
            source="S",
            outlook=True,
            by="n",
        )
    )


@since(10)
def reusable_tokens_and_departures(log: Transcript) -> None:
    for role in ("voter", "node"):
        log.do(
            c.CreateToken(token=E, role=role, lifetime_s=60, reusable=True, ephemeral=True, by="n")
        )
    for member, key in (("m", A), ("m", A), ("o", B)):
        log.do(c.AdmitMember(token=E, member=member, name=member, key=key, by="n"))
    log.join("m", key=A, boot=2, instance="i-1", data="/data", port_offset=10)
    log.register(1)
    log.do(c.ReportFiles(node="m", has=(sha(1),)))
    for _ in range(2):
        log.add(target="m")
    log.claim(node="m", boot=2)
    for node, boot in (("n", 1), ("m", 1), ("m", 2), ("m", 2), ("o", 0)):
        log.do(c.LeaveCluster(node=node, boot=boot, by=node))
    log.do(c.RestartNode(node="m", by="n"))
    log.do(c.ChangeRole(member="m", role="voter", by="n"))
    log.do(c.ReportFiles(node="n", has=(sha(1),)))
    log.join("m", key=A, boot=2)


@since(10)
def rollback(log: Transcript) -> None:
    for model, parent in ((A, None), (B, A)):
        publish(log, model, parent)
        log.do(promote(model, against=parent))
    publish(log, C, parent=B)
    use_descendant = c.SetGenerator(config=CONFIG, model=C, reason="R")
    log.do(use_descendant)
    log.add()
    log.claim()
    log.add(EvaluationWork(C, B, 20, 32))
    item = log.add(training((sha(1),), parent=C))
    log.twice(c.RollBack(config=CONFIG, champion=B, reason="R", by="n"))
    log.do(use_descendant)
    log.do(c.RetryWork(item=item, by="n"))
    log.do(c.RollBack(config=CONFIG, champion=A, reason="R", by="n"))
    log.add(training((sha(1),)))
    restart = c.SetChampion(config=CONFIG, model=B, reason="R", restart_lineage=True, by="n")
    log.twice(restart)
    publish(log, D, parent=B)
    log.do(c.SetGenerator(config=CONFIG, model=D, reason="R"))
    log.do(restart)


@since(10)
def dropped_games(log: Transcript) -> None:
    log.publish(5, games=32)
    games = c.ImportGames(shard=replace(shard(2), sha256=E), written_ms=7, source="S", by="n")
    log.do(games)
    log.register(3)
    log.add(training((E,)))
    log.twice(c.DropGames(config=CONFIG, selection="S", shards=(sha(1), E, sha(3)), by="n"))
    log.do(games)
    log.do(add_work(training((E,))))
    log.twice(c.UndropGames(config=CONFIG, selection="S", shards=(sha(1),), by="n"))
    log.do(c.ForgetShards(shards=(sha(1), sha(3)), only_dropped=True))
    for config, through in ((OTHER_CONFIG, 5), (CONFIG, 0), (CONFIG, 5)):
        log.do(c.ScheduleRetirement(config=config, through=through))


@since(12)
def transfers(log: Transcript) -> None:
    publish(log, A)
    log.do(c.SetConfigMode(config=OTHER_CONFIG, mode="active", by="n"))
    log.do(add_work(TransferWork(B, CONFIG, "n"), config=OTHER_CONFIG))
    for _ in range(2):
        log.twice(add_work(TransferWork(A, CONFIG, "n"), config=OTHER_CONFIG))
        claimed = log.claim()
        outcome = TransferOutcome(B, 9, "2 × 32, outlook")
        complete = c.CompleteWork(item=claimed.items[0], claim=claimed.claim, outcome=outcome)
        with log.limit("MAX_MODELS", len(log.state.models.rows)):
            log.do(complete)
        log.do(complete)
    log.publish(int(C, 16), parent=B, config=OTHER_CONFIG)
    log.do(replace(promote(B, against=None), config=OTHER_CONFIG))


@since(12)
def partial_and_rating_matches(log: Transcript) -> None:
    def play(*histogram: int) -> None:
        claimed = log.claim()
        outcome = match(*histogram)
        log.do(c.CompleteWork(item=claimed.items[0], claim=claimed.claim, outcome=outcome))

    publish(log, A)
    publish(log, B, parent=A)
    for work in (
        EvaluationWork(B, "heuristic-2", 20, 32),
        EvaluationWork(B, A, 20, 32, first_opening=0),
        EvaluationWork(B, A, 20, 32, first_opening=0, rating="automatic"),
    ):
        log.twice(add_work(work))
        play(1, 2, 3)
        play(4, 5, 5)
    log.do(add_work(EvaluationWork(B, A, 4, 32, first_opening=0, rating="manual")))
    log.do(add_work(EvaluationWork(B, A, 4, 32, first_opening=20, rating="manual")))
    play(1, 1, 2)


@since(12)
def skipped_configurations(log: Transcript) -> None:
    log.do(add_work())
    for config in (CONFIG, OTHER_CONFIG):
        skip = (("selfplay", config),)
        log.do(c.ClaimWork(node="n", boot=1, kinds=("selfplay",), slots=1, skip=skip))


@since(13)
def training_tracks(log: Transcript) -> None:
    publish(log, A)
    main = training((sha(1),), parent=A)
    log.twice(add_work(main))
    log.do(c.CancelWork(item=next(log.state.work.pending()).id, by="n"))
    abilities = log.state.members.rows["n"].boot_record.abilities
    boot_record = replace(
        log.state.members.rows["n"].boot_record, abilities=replace(abilities, core_gflops=1)
    )
    log.do(c.JoinMember(node="n", name="n", boot_record=boot_record))
    log.twice(
        replace(add_work(main.with_track("v4")), needs=Needs(gflop=10**9, gpu_memory_bytes=1))
    )
    log.do(add_work(main.with_track("gpu")))
    claimed = log.claim()
    outcome = replace(log.state.models.rows[A].training, model=B, state=None)
    log.do(c.CompleteWork(item=claimed.items[0], claim=claimed.claim, outcome=outcome))
    log.twice(c.SetGenerator(config=CONFIG, model=B, reason="newest", cpu_model=A))
    log.do(c.SetGenerator(config=CONFIG, model=B, reason="newest", cpu_model=C))
    log.do(add_work())
    log.claim()


@since(14)
def panels_and_quarantine(log: Transcript) -> None:
    keys = {node: SigningKey(node.encode()) for node in ("n", "m", "o", "p")}
    for node, key in keys.items():
        log.join(node, panel_key=key.public_key)
    log.join("m", panel_key=keys["n"].public_key)
    members = tuple(PanelMember(node=node, key=key.public_key) for node, key in keys.items())
    terms = Terms(config=CONFIG, candidate=A, champion=None, seed="5" * 32, members=members)
    tasks = tuple(Task(member, "heuristic-2", openings=1) for member in range(4))
    result = TaskResult("10", 1, 2, 3)

    def start_stage(candidate: str = A, number: int = 0) -> int:
        log.do(c.StartStage(candidate=candidate, number=number, kind="match", tasks=tasks))
        return log.state.index

    def add_task(stage: int, number: int, node: str) -> c.AddWork:
        return replace(add_work(EvaluationWork.for_task(terms, stage, number, tasks)), target=node)

    publish(log, A)
    log.add(EvaluationWork(A, "random-1", 20, 32))
    log.do(c.OpenPanel(terms=replace(terms, champion=B)))
    log.do(c.OpenPanel(terms=replace(terms, members=members[:2] * 2)))
    log.twice(c.OpenPanel(terms=terms))
    log.twice(c.AbandonPanel(candidate=A, panel=log.state.panels.rows[A].id, reason="R"))
    log.do(c.OpenPanel(terms=terms))
    log.do(add_work(EvaluationWork(A, "random-1", 20, 32)))
    start_stage(number=1)
    stage = start_stage()
    log.do(add_task(stage, 0, "m"))
    log.twice(add_task(stage, 0, "n"))
    log.do(add_task(stage, 1, "m"))
    unfinished, claimed = log.state.index, log.claim()
    log.do(c.CompleteWork(item=claimed.items[0], claim=claimed.claim, outcome=result))
    log.do(c.ConfirmStage(candidate=A, stage=stage, node="x", results=(result,) * 4))
    log.do(c.ConfirmStage(candidate=A, stage=stage, node="n", results=(result,)))
    for node in keys:
        log.do(c.ConfirmStage(candidate=A, stage=stage, node=node, results=(result, None) * 2))
    log.do(c.RetryWork(item=unfinished, by="n"))
    log.twice(c.FailAudit(candidate=A, node="p", finding="F", quarantine=False))
    evidence = Evidence(terms=terms, matches=(), excluded=(3,))
    log.twice(c.ProposePromotion(evidence=evidence))
    votes = tuple(sign_vote(evidence, key, approve=True) for key in keys.values())
    for vote in votes:
        log.do(c.CastVote(candidate=A, vote=vote))
    promotion = promote(A, against=None)
    log.do(promotion)
    for count in (2, 3):
        log.do(replace(promotion, verdict=promotion.verdict.with_evidence(evidence, votes[:count])))
    log.do(c.OpenPanel(terms=terms))

    publish(log, B, parent=A)
    log.do(c.OpenPanel(terms=replace(terms, candidate=B, champion=A)))
    start_stage(B)
    panel = log.state.panels.rows[B]
    events = (Event(panel.compute_graph_id(panel.current), 0, 0, at) for at in (1, 2))
    proof = tuple(event.sign(keys["n"].sign).encode() for event in events)
    log.add()
    log.claim()
    for node in ("m", "n", "n"):
        log.do(c.ReportFork(candidate=B, node=node, proof=proof))
    log.do(c.ClaimWork(node="n", boot=1, kinds=("selfplay",), slots=1))
    log.register(2)
    log.do(c.FailAudit(candidate=B, node="p", finding="F", quarantine=True))
    log.twice(c.ReleaseNode(node="n", by="n"))


@since(15)
def refills_fallback_and_frozen_matches(log: Transcript) -> None:
    keys = {node: SigningKey(node.encode()) for node in ("n", "m", "o", "p")}
    for node, key in keys.items():
        log.join(node, panel_key=key.public_key)
    members = tuple(PanelMember(node=node, key=keys[node].public_key) for node in "nmo")
    terms = Terms(config=CONFIG, candidate=B, champion=A, seed="5" * 32, members=members)
    tasks = tuple(Task(member, A, openings=1) for member in range(3))
    result = TaskResult("10", 1, 2, 3)

    def play(work: EvaluationWork, node: str) -> None:
        log.add(work, target=node)
        claimed = log.claim(node=node)
        log.do(c.CompleteWork(item=claimed.items[0], claim=claimed.claim, outcome=match(1, 2, 7)))

    publish(log, A)
    log.do(promote(A, against=None))
    publish(log, B, parent=A)
    log.do(c.OpenPanel(terms=terms))
    panel = log.state.index
    log.do(c.StartStage(candidate=B, number=0, kind="match", tasks=tasks))
    stage = log.state.index
    for node in "nmo":
        log.do(c.ConfirmStage(candidate=B, stage=stage, node=node, results=(result, result, None)))
    log.do(c.StartStage(candidate=B, number=1, kind="match", tasks=tasks))
    log.twice(c.RefillSeats(candidate=B, panel=panel, seats=((1, "p"),)))
    log.twice(c.AbandonPanel(candidate=B, panel=panel, reason="R", nodes=("o",), fall_back=True))
    log.do(c.RefillSeats(candidate=B, panel=panel, seats=((1, "m"),)))
    play(EvaluationWork(B, A, 10, 32, first_opening=2), "m")
    play(EvaluationWork(A, "heuristic-2", 10, 32), "n")
    unclaimed = log.add(EvaluationWork(B, "heuristic-2", 20, 32), target="n")
    log.do(c.ReleaseWork(item=unclaimed))
    log.do(c.CancelWork(item=unclaimed, by="n"))
    for _ in range(2):
        log.add()
        claimed = log.claim(node="p")
        log.do(c.FailWork(item=claimed.items[0], claim=claimed.claim, reason="crashed"))
    log.do(c.ResetCircuits(node="o", by="n"))


@since(15)
def baseline_simulations_of_a_panel(log: Transcript) -> None:
    keys = {node: SigningKey(node.encode()) for node in ("n", "m", "o")}
    for node, key in keys.items():
        log.join(node, panel_key=key.public_key)
    members = tuple(PanelMember(node=node, key=key.public_key) for node, key in keys.items())
    terms = Terms(config=CONFIG, candidate=A, champion=None, seed="5" * 32, members=members)
    tasks = (Task(0, "heuristic-2", openings=1),)
    publish(log, A)
    log.do(c.OpenPanel(terms=terms, baseline_simulations=64))
    log.do(c.StartStage(candidate=A, number=0, kind="match", tasks=tasks))
    work = EvaluationWork.for_task(terms, log.state.index, 0, tasks)
    log.add(replace(work, simulations=64), target="n")


@since(1)
def repeated_format_and_revoked_id(log: Transcript) -> None:
    log.do(c.RaiseFormat(format=log.format, by="n"))
    log.join("m")
    log.do(c.RevokeMember(member="m", by="n"))
    log.do(c.CreateToken(token=sha(1), role="node", lifetime_s=9, member="m", by="n"))
    log.do(c.AdmitMember(token=sha(1), member="m", name="m", key=sha(2), by="n"))


@since(15)
def endorsements_and_evidence_files(log: Transcript) -> None:
    keys = {node: SigningKey(node.encode()) for node in ("n", "m", "o")}
    for node, key in keys.items():
        log.join(node, panel_key=key.public_key)
    members = tuple(PanelMember(node=node, key=key.public_key) for node, key in keys.items())
    terms = Terms(config=CONFIG, candidate=A, champion=None, seed="5" * 32, members=members)
    evidence = Evidence(terms=terms, matches=())
    votes = tuple(sign_vote(evidence, key, approve=True) for key in keys.values())
    endorsement = Endorsement(voter="n", root=sha(1), signed_at=1, signer=b"S", signature=b"s")

    def register(*models: str) -> str:
        file = hash_evidence_file(encode_evidence_file(log.state.models, models))
        log.do(c.RegisterEvidenceFile(file=file, node="n", models=models))
        return file

    publish(log, A)
    register(A)
    log.do(c.EndorsePromotion(model=A, endorsement=endorsement))
    log.do(c.OpenPanel(terms=terms))
    log.do(c.ProposePromotion(evidence=evidence))
    promotion = promote(A, against=None)
    log.do(replace(promotion, verdict=promotion.verdict.with_evidence(evidence, votes)))
    outdated = register(A)
    log.do(c.EndorsePromotion(model=A, endorsement=endorsement))
    log.do(c.CompactModels(file=outdated))
    file = register(A)
    log.do(c.ReportFiles(node="m", has=(file,)))
    log.twice(c.CompactModels(file=file))


@since(15)
def invalid_values(log: Transcript) -> None:
    log.publish(int(MODEL, 16))
    for _, build in INVALID_REPORTS:
        log.do(build(log))
    for _, command in INVALID_REQUESTS:
        log.do(command)
    with log.limit("MAX_TOTAL", 1):
        log.register(3)
    with log.limit("MAX_SESSIONS_PER_OWNER", 1):
        log.twice(c.OpenSession(owner="m", boot=1))


@since(15)
def invalid_panel_results(log: Transcript) -> None:
    keys = {node: SigningKey(node.encode()) for node in ("n", "m", "o")}
    for node, key in keys.items():
        log.join(node, panel_key=key.public_key)
    members = tuple(PanelMember(node=node, key=key.public_key) for node, key in keys.items())
    terms = Terms(config=CONFIG, candidate=A, champion=None, seed="5" * 32, members=members)
    tasks = (Task(0, "heuristic-2", openings=1),)
    publish(log, A)
    log.do(c.OpenPanel(terms=terms))
    log.do(c.StartStage(candidate=A, number=0, kind="match", tasks=tasks))
    item = log.add(EvaluationWork.for_task(terms, log.state.index, 0, tasks), target="n")
    for result in (TaskResult("1", 1, 1), TaskResult("10", 2, 1), TaskResult("10", 1, 3)):
        log.do(c.CompleteWork(item=item, claim=log.claim().claim, outcome=result))


@since(15)
def repairs(log: Transcript) -> None:
    # Only format 14 accepts the values that the upgrade repairs.
    parameters = log.state.parameters
    parameters.rows["cluster"] = replace(parameters.current, format=14)
    log.publish(int(MODEL, 16))
    for build in (
        trained(policy_loss=-1.0, holdout_value_loss=-1.0),
        completing(SELFPLAY, SELFPLAY_DONE, seconds=-1.0),
        completing(MATCH, match(5, 5, 10), distinct_games=41),
    ):
        log.do(build(log))
    for number, file in enumerate((A, B)):
        facts = replace(shard(number), sha256=file, run_id=file[:32], full_rows=2**53)
        log.do(c.RegisterShard(item=0, claim=0, shard=facts))
    log.do(c.RetireShards(config=CONFIG, shards=(A,)))
    log.twice(c.OpenSession(owner="m", boot=1))
    with log.limit("MAX_SESSIONS_PER_OWNER", 1):
        log.do(c.RaiseFormat(format=log.format, by="n"))


@since(15)
def fine_tuning(log: Transcript) -> None:
    model = c.ImportNetwork(
        config=CONFIG, model=A, bytes=9, parent=None, state=None, source="S", by="n"
    )
    log.do(replace(model, architecture="2 × 32, outlook"))
    log.register(1)
    log.do(add_work(training((sha(1),), parent=A).with_fine_tuning()))
    claimed = log.claim()
    log.do(c.CompleteWork(item=claimed.items[0], claim=claimed.claim, outcome=training_outcome(B)))


@since(15)
def rating_anchors(log: Transcript) -> None:
    model = c.ImportNetwork(
        config=CONFIG, model=A, bytes=9, parent=None, state=None, source="S", by="n"
    )
    log.do(model)
    log.do(add_work(EvaluationWork(A, "anchor-8", 4, 32, first_opening=0, rating="manual")))
    claimed = log.claim()
    log.do(c.CompleteWork(item=claimed.items[0], claim=claimed.claim, outcome=match(1, 2, 1)))


@since(15)
def recorded_actions(log: Transcript) -> None:
    log.do(c.RecordAction(text="fleet watch: gpu-1: restarted", by="n"))


@since(17)
def lookahead_versions(log: Transcript) -> None:
    model = c.ImportNetwork(
        config=CONFIG, model=A, bytes=9, parent=None, state=None, source="S", by="n"
    )
    log.do(replace(model, outlook=True, architecture="2 × 32, outlook", lookahead_version=2))


@since(16)
def cpu_champions(log: Transcript) -> None:
    def change(model: str | None, previous: str | None, config: str = CONFIG) -> None:
        log.do(c.SetCpuChampion(config=config, model=model, previous=previous, reason="R"))

    publish(log, A)
    publish(log, B)
    log.do(promote(B, against=None))
    change(A, None, config="hex8_3p")
    change(C, None)
    change(A, None)
    change(None, None)
    publish(log, C, parent=A)
    item = log.add(EvaluationWork(C, A, 20, 32, first_opening=0))
    log.do(c.CompleteWork(item=item, claim=log.claim().claim, outcome=match(2, 8, 10)))
    change(C, A)
    change(None, C)
    change(C, None)
    measured = replace(
        shard(7),
        quality=ShardQuality(12.0, 0.5, 32),
        stats=GameStats((16, 16), (32, 0, 0, 0, 0), 480),
    )
    log.do(c.RegisterShard(item=0, claim=0, shard=replace(measured, cost_ms=9_000)))
    main = training((sha(1),), parent=C)
    log.do(add_work(main))
    log.do(add_work(main.with_track("gpu")))
    log.claim(slots=2)


@since(17)
def cpu_title_history(log: Transcript) -> None:
    common = {"config": CONFIG, "title": "cpu-champion", "reason": "R", "by": "n"}
    publish(log, A)
    publish(log, B)
    publish(log, C, parent=A)
    log.do(promote(B, against=None))
    log.do(c.SetChampion(model=A, **common))
    verdict = promote(C, against=A).verdict
    log.do(c.SetCpuChampion(config=CONFIG, model=C, previous=A, reason="R", verdict=verdict))
    log.do(c.RollBack(champion=A, restored=C, **common))
    log.do(c.RollBack(champion=C, **common))
    log.do(c.RollBack(champion=C, restored=A, **common))
    log.do(c.SetChampion(model=C, **common))


@since(17)
def target_entropy(log: Transcript) -> None:
    log.publish(5, architecture=None, loss_spikes=0, track=None, holdout_target_entropy=1.25)


@since(16)
def builtin_opponent(log: Transcript) -> None:
    publish(log, A)
    for name in ("builtin-0123456789ab", "builtin-x"):
        work = EvaluationWork(A, name, 20, 32, first_opening=0, rating="manual")
        log.do(
            c.AddWork(config=CONFIG, payload=work, priority=1, max_attempts=1, timeout_s=60, by="n")
        )


@since(17)
def impossible_target_entropy(log: Transcript) -> None:
    log.publish(5, architecture=None, loss_spikes=0, track=None, holdout_target_entropy=-1.0)


@since(17)
def equal_time(log: Transcript) -> None:
    publish(log, A)
    log.do(promote(A, against=None))
    publish(log, B)
    for first in (0, 20):
        item = log.add(EvaluationWork(B, A, 20, EqualTime(85, 256), first_opening=first))
        log.do(c.CompleteWork(item=item, claim=log.claim().claim, outcome=match(8, 8, 4)))


@since(16)
def suspect_checkpoints(log: Transcript) -> None:
    log.register(1)
    item = log.add(training((sha(1),)))
    log.do(c.ReturnWork(item=item, claim=log.claim().claim, reason="R", left=A))
    log.do(c.FailCheck(node="n", boot=1, started_at_index=0, error="E"))


@since(16)
def known_answer_checks(log: Transcript) -> None:
    def play(node: str, work: EvaluationWork) -> None:
        item = log.add(work, target=node)
        log.do(c.CompleteWork(item=item, claim=log.claim(node=node).claim, outcome=match(8, 8, 4)))

    log.join("m")
    publish(log, A)
    log.do(promote(A, against=None))
    publish(log, B)
    log.do(c.PassCheck(node="n", boot=1))
    log.do(c.PassCheck(node="n", boot=2))
    log.register(2)
    publish(log, C, parent=B)
    play("n", EvaluationWork(B, A, 20, 32, first_opening=0))
    log.do(c.Reject(config=CONFIG, model=B, verdict=Verdict("rejected", A, (), "R")))
    log.twice(c.FailCheck(node="n", boot=1, started_at_index=0, error="E"))
    log.do(c.PassCheck(node="n", boot=1))
    log.join("n", boot=2)
    log.do(c.PassCheck(node="n", boot=2))
    item = log.add(EvaluationWork(B, A, 20, 32, first_opening=0), target="m")
    log.do(c.ReleaseWork(item=item, excused=True))
    log.do(c.CancelWork(item=item, by="n"))
    play("m", EvaluationWork(B, A, 20, 32, first_opening=0))
    log.do(promote(B, against=A))
    log.do(c.FailCheck(node="m", boot=1, started_at_index=0, error="E"))


@since(18)
def stored_titles(log: Transcript) -> None:
    def start(model: str, title: str, holder: str | None) -> None:
        log.do(c.StartTest(config=CONFIG, model=model, title=title, holder=holder))

    large, stand_in = sha(7), sha(8)
    publish(log, A)
    start(A, "champion", None)
    log.do(promote(A, against=None))
    start(A, "champion", A)
    item = log.add(training((sha(1),)).with_track("gpu"))
    log.do(c.CompleteWork(item=item, claim=log.claim().claim, outcome=training_outcome(large)))
    start(large, "champion", B)
    start(large, "champion", A)
    log.do(promote(large, against=A))
    publish(log, B, parent=A)
    start(B, "cpu-champion", A)
    verdict = promote(B, against=A).verdict
    log.do(c.SetCpuChampion(config=CONFIG, model=B, previous=A, reason="R", verdict=verdict))
    log.do(c.PassCheck(node="n", boot=1))
    log.publish(8, parent=B)
    log.do(c.SetCpuChampion(config=CONFIG, model=stand_in, previous=B, reason="R"))
    log.do(c.FailCheck(node="n", boot=1, started_at_index=0, error="E"))
    log.do(c.RollBack(config=CONFIG, champion=large, reason="R", by="n"))


@since(18)
def growth_trial(log: Transcript) -> None:
    publish(log, A)
    log.do(promote(A, against=None))
    item = log.add(training((sha(1),), parent=A).with_track(GROWTH_TRACK))
    log.do(c.CompleteWork(item=item, claim=log.claim().claim, outcome=training_outcome(B)))
    log.do(promote(B, against=A))


def record() -> None:
    """Record new scenarios and new formats. Refuse to change anything already recorded."""
    for scenario, first_format in FIRST_FORMAT.items():
        if first_format > formats.NEWEST:
            continue
        path, text = transcript_path(scenario), render(scenario, first_format, formats.NEWEST)
        if path.exists() and not text.startswith(path.read_text("utf-8")):
            raise SystemExit(f"{path} would change. Gate the change on a new state format.")
        path.write_text(text, "utf-8")


if __name__ == "__main__":
    record()
