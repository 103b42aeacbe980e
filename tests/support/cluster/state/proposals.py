"""Valid commands of a non-voter, and Hypothesis strategies that change them within their types."""

import re
from collections.abc import Callable, Iterator, Sequence
from functools import cache
from typing import Any

from hypothesis import strategies as st
from msgspec import inspect
from msgspec.structs import replace

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import CommandError, _UnsetFieldError
from ringrift.cluster.state.results import Refused, Result
from ringrift.cluster.state.work import (
    EvaluationWork,
    Needs,
    Outcome,
    Payload,
    SelfplayOptions,
    TransferOutcome,
    TransferWork,
)
from ringrift.consensus import TaskResult, Vote
from ringrift.node.net.access import authorize_proposal
from ringrift.sim.pipeline.limits import LIMIT_FLOATS
from ringrift.wire.job import GameStats
from tests.support.cluster.pipeline.panels import PanelCluster
from tests.support.cluster.state.cluster import (
    CONFIG,
    SELFPLAY,
    SELFPLAY_DONE,
    match,
    sha,
    shard,
    training,
    training_outcome,
)
from tests.support.cluster.state.invalid_reports import QUALITY, STATS

WORKER = "n3"
CHAMPION = sha(100)
CANDIDATE = sha(101)
OTHER_CONFIG = "hex8_3p"
KNOWN_STRINGS = (
    WORKER, "n", CONFIG, OTHER_CONFIG, "hexagonal_4p", CHAMPION, CANDIDATE, sha(1), sha(8),
    "1" * 32, "1" * 128, "heuristic-2", "rating:random-1", "untrained", "gpu", "1", "0 × 0", "{x}",
)  # fmt: skip

Path = tuple[str | int, ...]
get_type_info = cache(inspect.type_info)


class Worker:
    """A non-voter in a cluster with a champion, and a candidate whose panel it belongs to."""

    def __init__(self) -> None:
        self.cluster = PanelCluster(4)
        self.ledger = self.cluster.ledger
        self.state = self.ledger.state
        self.cluster.crown()
        self.ledger.record(CHAMPION, "heuristic-2", 2, 8, 10)
        self.cluster.do(c.SetConfigMode(config=OTHER_CONFIG, mode="active", by="n"))
        self.cluster.publish(0.6)
        assert self.state.members.rows[WORKER].role == "node"

    def propose(self, command: c.Command) -> bool:
        """Pass a command through the leader's guards, apply it, and return whether it was taken."""
        try:
            c.encode_command(command)
        except CommandError, _UnsetFieldError:  # No peer can send these.
            return False
        if authorize_proposal(self.state, WORKER, 0, command) is not None:
            return False
        applied = self.ledger.apply(command)
        for event in applied.events:
            event.summary()
        return not isinstance(applied.result, Refused)

    def create_hash(self) -> str:
        return sha(1_000 + self.state.index)

    def claim(self, *kinds: str) -> tuple[int, int]:
        """Claim an item, and return it with its claim. Earlier commands may have prevented that."""
        boot = self.state.members.rows[WORKER].boot
        result: Result = self.ledger.do(c.ClaimWork(node=WORKER, boot=boot, kinds=kinds, slots=1))
        items = getattr(result, "items", ())
        return (items[0], result.claim) if items else (1, 1)

    def start(self, payload: Payload, config: str = CONFIG) -> tuple[int, int]:
        self.propose(adding(payload, config))
        return self.claim("selfplay", "training", "evaluation")

    def complete(self, payload: Payload, outcome: Outcome, config: str = CONFIG) -> c.CompleteWork:
        item, claim = self.start(payload, config)
        return c.CompleteWork(item=item, claim=claim, outcome=outcome)

    def plan_match(self, model: str, opponent: str) -> EvaluationWork:
        played = self.state.models.rows[model].matches.get(f"rating:{opponent}")
        first = 0 if played is None else sum(played.histogram)
        return EvaluationWork(model, opponent, 20, 32, None, first, "manual")


def adding(payload: Payload, config: str = CONFIG) -> c.AddWork:
    return c.AddWork(
        config=config,
        payload=payload,
        priority=1000,
        max_attempts=1,
        timeout_s=60,
        needs=Needs(False, 0, 1, 1),
        target=WORKER,
        by=WORKER,
    )


SELFPLAY_WITH_OPTIONS = SELFPLAY.with_options(SelfplayOptions(1.0, "random-1", 0.5))
TRAINING = replace(training((sha(1),), CHAMPION), source_elos=(("0" * 12, 0),)).with_weighting(
    "uniform"
)
TRANSFER = TransferWork(CHAMPION, CONFIG, WORKER)


def build_shard(worker: Worker):
    file = worker.create_hash()
    stats = GameStats((2_000, 2_000), (4_000, 0, 0, 0, 0), STATS.moves)
    return replace(
        shard(2, games=4_000), sha256=file, run_id=file[32:], quality=QUALITY, stats=stats
    )


def report_training(worker: Worker) -> c.Command:
    outcome = replace(
        training_outcome(worker.create_hash()),
        holdout_policy_loss=2.5,
        holdout_value_loss=0.6,
        architecture="2 × 32",
        loss_spikes=0,
    )
    return worker.complete(TRAINING, outcome)


def report_promotion_match(worker: Worker) -> c.Command:
    """Report on a match that the leader queued, as it does without a panel."""
    played = worker.state.models.rows[CANDIDATE].matches.get(CHAMPION)
    work = EvaluationWork(CANDIDATE, CHAMPION, 20, 32, None, sum(played.histogram) if played else 0)
    worker.ledger.do(replace(adding(work), by=None))
    item, claim = worker.claim("evaluation")
    return c.CompleteWork(item=item, claim=claim, outcome=match(5, 5, 10))


def report_panel_task(worker: Worker) -> c.Command:
    worker.cluster.lead()
    item, claim = worker.claim("evaluation")
    task = worker.state.work.rows[item].panel_task if item > 1 else None
    wins = "1" * (len(task.games) if task else 1)
    return c.CompleteWork(item=item, claim=claim, outcome=TaskResult(wins, 1, 1, 1))


def confirm_stage(worker: Worker) -> c.Command:
    worker.cluster.lead()
    panel = worker.state.panels.find_open(CANDIDATE)
    stage = panel and panel.current
    tasks = stage.tasks if stage else ()
    results = tuple(TaskResult("1" * len(task.list_games(panel.terms)), 1, 1, 1) for task in tasks)
    number = stage.id if stage else 1
    return c.ConfirmStage(candidate=CANDIDATE, stage=number, node=WORKER, results=results)


def report_fork(worker: Worker) -> c.Command:
    worker.cluster.lead()
    panel = worker.state.panels.find_open(CANDIDATE)
    if panel is None or panel.current is None or panel.terms.find_position(WORKER) is None:
        return c.ReportFork(candidate=CANDIDATE, node=WORKER, proof=(b"", b""))
    return worker.cluster.build_fork_report(CANDIDATE, WORKER)


def join(worker: Worker) -> c.Command:
    boot_record = worker.state.members.rows[WORKER].boot_record
    abilities = replace(
        boot_record.abilities, gpu="x", core_gflops=9, gpu_gflops=9, gpu_memory_bytes=9
    )
    boot_record = replace(
        boot_record, boot=boot_record.boot + 1, abilities=abilities, ephemeral=True
    )
    return c.JoinMember(node=WORKER, name=WORKER, boot_record=boot_record)


def leave(worker: Worker) -> c.Command:
    worker.propose(join(worker))
    return c.LeaveCluster(node=WORKER, boot=worker.state.members.rows[WORKER].boot, by=WORKER)


def release(worker: Worker) -> c.Command:
    item, claim = worker.start(TRAINING)
    return c.ReturnWork(item=item, claim=claim, reason="stopped", left=sha(8))


def fail(worker: Worker) -> c.Command:
    item, claim = worker.start(TRAINING)
    return c.FailWork(item=item, claim=claim, reason="crashed")


def retry(worker: Worker) -> c.Command:
    failure = fail(worker)
    worker.propose(failure)
    return c.RetryWork(item=failure.item, by=WORKER)


TEMPLATES: dict[str, Callable[[Worker], c.Command]] = {
    "pass check": lambda _: c.PassCheck(node=WORKER, boot=1),
    "fail check": lambda _: c.FailCheck(node=WORKER, boot=1, started_at_index=0, error="noise"),
    "self-play report": lambda it: it.complete(SELFPLAY, SELFPLAY_DONE),
    "training report": report_training,
    "transfer report": lambda it: it.complete(
        TRANSFER, TransferOutcome(it.create_hash(), 9, "2 × 32"), OTHER_CONFIG
    ),
    "anchor match report": lambda it: it.complete(
        it.plan_match(CHAMPION, "heuristic-2"), match(5, 5, 10)
    ),
    "promotion match report": report_promotion_match,
    "panel task report": report_panel_task,
    "shard": lambda it: c.RegisterShard(item=0, claim=0, shard=build_shard(it)),
    "add self-play": lambda _: adding(SELFPLAY_WITH_OPTIONS),
    "add training": lambda _: adding(TRAINING),
    "add transfer": lambda _: adding(TRANSFER, OTHER_CONFIG),
    "add match": lambda it: adding(it.plan_match(CHAMPION, "random-1")),
    "import games": lambda it: c.ImportGames(
        shard=build_shard(it), written_ms=1, source="x", by=WORKER
    ),
    "import model": lambda it: c.ImportNetwork(
        config=CONFIG,
        model=it.create_hash(),
        bytes=9,
        parent=CHAMPION,
        state=sha(9),
        source="x",
        by=WORKER,
    ),
    "join": join,
    "leave": leave,
    "open session": lambda _: c.OpenSession(owner=WORKER, boot=1),
    "claim": lambda it: c.ClaimWork(
        node=WORKER, boot=1, kinds=("selfplay",), slots=1, skip=(("training", CONFIG),)
    ),
    "release": release,
    "fail": fail,
    "cancel": lambda it: c.CancelWork(item=it.start(TRAINING)[0], by=WORKER),
    "retry": retry,
    "files": lambda _: c.ReportFiles(node=WORKER, has=(CHAMPION,), lacks=(sha(1),)),
    "drain": lambda _: c.SetNodeMode(node="n2", mode="draining", deadline_s=9, by=WORKER),
    "restart": lambda _: c.RestartNode(node=WORKER, by=WORKER),
    "reset": lambda _: c.ResetCircuits(node=WORKER, circuit="training", by=WORKER),
    "configure": lambda _: c.SetConfigMode(config="square8_2p", mode="active", by=WORKER),
    "confirm": confirm_stage,
    "fork": report_fork,
    "vote": lambda _: c.CastVote(
        candidate=CANDIDATE, vote=Vote(member=0, approve=True, signature="1" * 128)
    ),
}
"""A command of every type that a non-voter may propose. Building one applies its prerequisites."""


def list_fields(value: Any, kind: inspect.Type, path: Path = ()) -> Iterator[tuple[Path, Any]]:
    """Yield the path and type of each field of a value, including nested fields and last items."""
    if path:
        yield path, kind
    for option in list_options(kind):
        if isinstance(option, inspect.StructType) and type(value) is option.cls:
            for field in option.fields:
                yield from list_fields(getattr(value, field.name), field.type, (*path, field.name))
        elif isinstance(option, inspect.VarTupleType) and isinstance(value, tuple) and value:
            yield from list_fields(value[-1], option.item_type, (*path, -1))


def list_options(kind: inspect.Type) -> Sequence[inspect.Type]:
    if isinstance(kind, inspect.Metadata):
        return list_options(kind.type)
    if isinstance(kind, inspect.UnionType):
        return [option for each in kind.types for option in list_options(each)]
    return [kind]


def set_field(value: Any, path: Path, new: object) -> Any:
    """Return a copy with one field replaced, or `value` if an earlier change removed the field."""
    if not path:
        return new
    name, *rest = path
    if isinstance(value, tuple) and value and name == -1:
        return (*value[:-1], set_field(value[-1], tuple(rest), new))
    if name in getattr(value, "__struct_fields__", ()):
        return replace(value, **{name: set_field(getattr(value, name), tuple(rest), new)})
    return value


def generate_values(kind: inspect.Type) -> st.SearchStrategy[Any]:
    """Return a strategy for a type, which favors its limits and the names in the state."""
    return st.one_of([_generate_option(option) for option in list_options(kind)])


def _generate_option(kind: inspect.Type) -> st.SearchStrategy[Any]:
    match kind:
        case inspect.IntType():
            low = -(2**63) if kind.ge is None else kind.ge
            high = kind.le or (kind.lt or 2**64) - 1
            powers = [n for n in (2**power for power in range(0, 64, 4)) if low <= n <= high]
            return st.sampled_from([high, low]) | st.sampled_from(powers) | st.integers(low, high)
        case inspect.FloatType():
            return st.sampled_from(LIMIT_FLOATS) | st.floats()
        case inspect.StrType():
            return st.sampled_from(list_strings(kind))
        case inspect.BytesType():
            return st.binary(max_size=64)
        case inspect.BoolType():
            return st.booleans()
        case inspect.NoneType():
            return st.none()
        case inspect.LiteralType():
            return st.sampled_from(kind.values)
        case inspect.TupleType():
            return st.tuples(*map(generate_values, kind.item_types))
        case inspect.VarTupleType():
            shortest = kind.min_length or 0
            longest = min(kind.max_length or 5, 5)
            items = generate_values(kind.item_type)
            return st.lists(items, min_size=shortest, max_size=longest).map(tuple)
        case inspect.StructType():
            fields = {field.name: generate_values(field.type) for field in kind.fields}
            return st.builds(kind.cls, **fields)
    raise NotImplementedError(kind)


def list_strings(kind: inspect.StrType) -> list[str]:
    """Return strings of a type, including those that its pattern admits with a line break."""
    candidates = ["", "x" * min(kind.max_length or 999, 999), "\x1b[2J", "[red]", "a:1"]
    candidates += [*KNOWN_STRINGS, *(f"{known}\n" for known in KNOWN_STRINGS)]
    return [
        text
        for text in candidates
        if (kind.min_length or 0) <= len(text) <= (kind.max_length or len(text))
        and re.search(kind.pattern or "", text)
    ]
