"""Call every function, constructor and method of the declared Python API with sample arguments.

Arguments are looked up by parameter name in `build_arguments`, so a new parameter fails the
contract tests until it has a sample there. Structs and exceptions need no samples.
"""

import copy
import dataclasses
import inspect
import random
import socketserver
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler
from pathlib import Path

import msgspec
import numpy as np
import torch
import trio
from msgspec import inspect as types

import ringrift
from ringrift import consensus
from ringrift.builtin import get_model_path
from ringrift.train.data.positions import generate_positions
from ringrift.train.network import Architecture, architecture_for
from ringrift.wire import actions, views
from ringrift.wire.backup import BackupRequest
from ringrift.wire.files import ShardQuery
from ringrift.wire.fleet import FleetReport
from tests.support.manual import ROOT

CONFIG = ringrift.Config("hex8", 2)
ARCHITECTURES = {
    "fused": {"preset": "scout"},
    "torch": {"preset": "tiny", "blocks": 1, "channels": 16, "attention": 1},
}

PUBLIC = {
    name: getattr(module, name)
    for module in (actions, views, consensus, ringrift)
    for name in getattr(module, "__all__", None)
    or [
        name
        for name, it in vars(module).items()
        if getattr(it, "__module__", "") == module.__name__
    ]
    if not name.startswith("_")
}
CLASSES = [name for name, it in PUBLIC.items() if inspect.isclass(it)]
STRUCTS = [name for name in CLASSES if issubclass(PUBLIC[name], msgspec.Struct)]
ERRORS = [name for name in CLASSES if issubclass(PUBLIC[name], Exception)]


def list_methods(name: str) -> list[str]:
    """Return a class's public methods, without the aliases of renamed ones."""
    return [
        f"{name}.{method}"
        for method, member in vars(PUBLIC[name]).items()
        if not method.startswith("_")
        and method != "wait_for_consensus"  # It needs a running panel, and has no parameters.
        and inspect.isroutine(member)
        and member.__name__ == method
    ]


CALLS = [
    *(name for name, it in PUBLIC.items() if inspect.isfunction(it)),
    *(name for name in CLASSES if name not in STRUCTS + ERRORS),
    *(method for name in CLASSES for method in list_methods(name)),
]

MUTATORS = {"AsyncClient.aclose", "Client.close", "Game.play", "Game.undo"}
"""The methods that change what later calls return."""
RANDOM_CALLS = {"Network", "SigningKey.generate"}


class _EchoHandler(BaseHTTPRequestHandler):
    """Refuses each request with an error message that repeats it."""

    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        content = self.rfile.read(int(self.headers.get("content-length", 0)))
        body = msgspec.json.encode({"error": f"{self.path} {content.decode()}"})
        self.wfile.write(b"HTTP/1.1 400 \r\ncontent-length: %d\r\n\r\n%b" % (len(body), body))

    def do_POST(self) -> None:
        self.do_GET()


@contextmanager
def serve_echo(socket: Path) -> Iterator[None]:
    with socketserver.ThreadingUnixStreamServer(str(socket), _EchoHandler) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield
        finally:
            server.shutdown()


def build_struct(kind: types.Type) -> object:
    """Return a value of a type, with every optional part present."""
    match kind:
        case types.StructType(cls=cls) if cls is Architecture:  # Its fields constrain each other.
            return architecture_for(CONFIG)
        case types.StructType(cls=cls, fields=fields):
            return cls(**{field.name: build_struct(field.type) for field in fields})
        case types.UnionType(types=members):
            return build_struct(next(it for it in members if not isinstance(it, types.NoneType)))
        case types.Metadata(type=inner):
            return build_struct(inner)
        case types.LiteralType(values=values):
            return values[0]
        case types.VarTupleType(item_type=item):
            return (build_struct(item),)
        case types.ListType(item_type=item):
            return [build_struct(item)]
        case types.TupleType(item_types=items):
            return tuple(map(build_struct, items))
        case types.DictType(key_type=key, value_type=value):
            return {build_struct(key): build_struct(value)}
    scalars = {types.BoolType: True, types.IntType: 3, types.FloatType: 0.5, types.StrType: "1"}
    return {**scalars, types.BytesType: b"1", types.AnyType: None}[type(kind)]


class _StoppedClock:
    """Lets a `ConsensusSession` exist outside an event loop."""

    def now(self) -> float:
        return 0.0


async def _send_nowhere(peer: int, request: bytes) -> bytes:
    raise ConnectionError


def _build_consensus_arguments() -> dict[str, object]:
    keys = [consensus.SigningKey(bytes([number])) for number in range(4)]
    members = [consensus.PanelMember(node=f"n{n}", key=it.public_key) for n, it in enumerate(keys)]
    terms = consensus.Terms(
        config=CONFIG.name, candidate="c" * 64, champion=None, seed="0" * 32, members=tuple(members)
    )
    stages: list[consensus.Stage] = []
    rng = random.Random(1)
    while plan := consensus.plan_stage(consensus.collect_evidence(terms, stages), stages, rng):
        sizes = [(len(task.list_games(terms)), task.openings or 1) for task in plan.tasks]
        results = [consensus.TaskResult("1" * games, openings, games) for games, openings in sizes]
        stages.append(consensus.Stage(plan.kind, plan.tasks, tuple(results)))
    proposal = consensus.propose_promotion(terms, stages)
    votes = tuple(consensus.vote_on_promotion(proposal, stages, key) for key in keys)
    first = stages[0]
    return {
        "terms": terms,
        "stages": stages,
        "plan_stage.stages": stages[:1],
        "evidence": consensus.collect_evidence(terms, stages[:1]),
        "proposal": proposal,
        "certificate": consensus.Certificate(evidence=proposal, votes=votes),
        "endorsement": None,
        "root": None,
        "members": None,
        "excluded": (),
        "min_openings": 4,
        "test": consensus.SMALL_GAIN_TEST,
        "key": keys[0],
        "public_key": keys[0].public_key,
        "proof": (b"a", b"b"),
        "secret": b"secret",
        "message": b"message",
        "kind": first.kind,
        "task": first.tasks[0],
        "tasks": first.tasks,
        "results": first.results,
        "reports": {0: consensus.encode_report(first.results[:1])},
        "seats": 2,
        "Agreement.results": {0: b"result"},
        "forkers": frozenset({1}),
        "session_id": bytes(16),
        "ConsensusSession.members": [keys[0].public_key],
        "transport": _send_nowhere,
        "unavailable": frozenset,
        "on_rejection": print,
        "clock": _StoppedClock(),
        "result": b"result",
        "ConsensusSession.handle_request.request": b"",
    }


def _build_client_arguments(directory: Path) -> dict[str, object]:
    queries = {
        "models.query": views.ModelQuery(config=CONFIG.name, limit=2, current=True),
        "shards.query": ShardQuery(config=CONFIG.name),
        "act.request": actions.CancelWork(item=9),
        "start_backup.request": BackupRequest(),
        "work.state": "failed",
        "game.game": "game-1",
        "logs.level": "info",
        "logs.after": "cursor",
        "download.sha256": "a" * 64,
    }
    return {
        **{f"{cls}.{key}": it for cls in ("Client", "AsyncClient") for key, it in queries.items()},
        "address": directory / "node.sock",
        "failover": False,
        "watch": True,
        "limit": 5,
        "offset": 1,
        "after": 2,
        "match": "paused",
        "names": ["MODEL_PROMOTED", "NODE_JOINED"],
        "item": 9,
        "job": 9,
        "node": "n1",
        "report": build_struct(types.type_info(FleetReport)),
        "Remote.url": "https://127.0.0.1:8775",
        "data": directory,
        "proxy": None,
        "read_only": True,
        "error": OSError(),
        "tls": None,
    }


def build_arguments(directory: Path, architecture: str) -> dict[str, object]:
    """Return sample arguments by parameter name, or by `CALL.parameter` for one call."""
    options = ARCHITECTURES[architecture]
    network = ringrift.initial_network(CONFIG, 1, **options).eval()
    info = ringrift.WeightsInfo(
        config=CONFIG.name, architecture=network.architecture, parent=None, run_id=""
    )
    saved = ringrift.save_weights(directory, network, info)
    game = ringrift.Game.new(CONFIG.name)
    planes = generate_positions(CONFIG, 2)
    shard = ROOT / "tests/train/data/version-2-hex8_2p.shard"
    record = ringrift.read_shard(shard)[1][0]
    match = ringrift.Match("a", "b", 1, 12.0, 20, 18.0)
    ranked = ringrift.RankedMove(game.legal()[0], 0.5, 4)
    named = ("Game.new", "Model", "load_model")
    return {
        **_build_consensus_arguments(),
        **_build_client_arguments(directory),
        **{f"GameRecord.{it.name}": getattr(record, it.name) for it in dataclasses.fields(record)},
        **dataclasses.asdict(match),
        **dataclasses.asdict(ranked),
        **{f"{call}.config": CONFIG.name for call in named},
        "config": CONFIG,
        "Config.board": "hex8",
        "players": 2,
        "Config.parse.text": CONFIG.name,
        "game": game,
        "tables": game.tables,
        "row": game.row,
        "state": game.state,
        "text": game.legal()[0],
        "swap": True,
        "rings_per_player": 18,
        "victory_threshold": 10,
        "lps_rounds": 2,
        "line_length": 4,
        "territory_threshold": 20,
        "network": network,
        "architecture": network.architecture,
        "board": network.board,
        "preset": options["preset"],
        "changes": {name: value for name, value in options.items() if name != "preset"},
        "info": info,
        "directory": directory,
        "path": saved.path,
        "weights": saved.path,
        "reference": get_model_path(CONFIG.name) if architecture == "fused" else saved.path,
        "sha256": saved.sha256,
        "read_shard.path": shard,
        "read_shard.sha256": None,
        "generation": 1,
        "url": None,
        "device": "cpu",
        "precision": "float32",
        "graphs": False,
        "planes": planes.numpy(),
        "inputs": ("planes", "lookahead_v1"),
        "wanted": np.arange(2 * game.tables.actions),
        "given": [planes],
        "Evaluator.start.wanted": torch.arange(5),
        "Network.forward.planes": planes,
        "Network.forward.wanted": None,
        "Network.build_stem_inputs.planes": planes,
        "scalars": None,
        "auxiliary": False,
        "seed": 3,
        "simulations": 1,
        "level": None,
        "Model.analyze.simulations": None,
        "Model.analyze.level": 2,
        "time_limit_s": 600.0,
        "moves": game.legal()[:3],
        "reuse_tree": False,
        "Analysis.moves": (ranked,),
        "win_probabilities": (0.5, 0.5),
        "forced": False,
        "timed_out": False,
        "matches": [match],
        "anchor": "b",
        "anchor_elo": 1000.0,
        "virtual_games": True,
        "fixed": {"c": 900.0},
        "histogram": (1, 2, 3),
    }


def loosen(value: object) -> object:
    """Return an argument as a notebook might have it, without changing the original."""
    match value:
        case bool() | int() | float() | str():
            return np.array(value)[()]
        case Path():
            return str(value)
        case ringrift.Config():
            return value.name
        case Architecture():
            return value
        case msgspec.Struct():
            fields = msgspec.structs.asdict(value)
            return type(value)(**{name: loosen(field) for name, field in fields.items()})
        case dict():
            return {loosen(key): loosen(item) for key, item in value.items()}
    if type(value) in (list, tuple):
        return (loosen(item) for item in value)
    return value


@dataclasses.dataclass(frozen=True)
class Caller:
    """Makes the calls in `CALLS`, and reduces their results to values that can be compared."""

    arguments: dict[str, object]

    def create(self, name: str) -> object:
        """Return a new instance of a public class."""
        cls = PUBLIC[name]
        if name in ERRORS:
            return cls("message", 1) if issubclass(cls, ringrift.ClientError) else cls("message")
        if name in STRUCTS:
            return build_struct(types.type_info(cls))
        if name == "Network":  # Its constructor draws random weights.
            return copy.deepcopy(self.arguments["network"])
        instance = self._invoke(name, cls)
        if name == "Game":
            instance.play(instance.legal()[-1])
        return instance

    def call(self, name: str, change: Callable[[object], object] = lambda it: it) -> object:
        """Call a function, a constructor or a new instance's method, with changed arguments."""
        owner, _, method = name.partition(".")
        if not method:
            with closing_clients(self._invoke(name, PUBLIC[name], change)) as result:
                return self.observe(result)
        instance = self.create(owner)
        if name == "Game.play":
            instance.undo()
        if owner in STRUCTS:  # Only functions and the other classes convert structs.
            change = _keep_structs(change)
        with closing_clients(instance):
            result = self._call_method(instance, name, change)
        return (result, self.observe(instance)) if owner == "Game" else result

    def observe(self, value: object) -> object:
        """Describe a value by its contents or, if it has methods, by what they return."""
        name = type(value).__name__
        match value:
            case (
                None | msgspec.UnsetType() | bool() | int() | str() | bytes() | Path() | frozenset()
            ):
                return value
            case float():
                return repr(float(value))  # NaN must equal itself.
            case torch.Tensor():
                return self.observe(value.detach().numpy())
            case np.ndarray():
                return value.dtype.name, value.shape, value.tobytes()
            case Exception():
                return name, str(value), vars(value)
            case msgspec.Struct():
                return name, self.observe(msgspec.structs.astuple(value))
            case Mapping():
                return {key: self.observe(item) for key, item in value.items()}
            case tuple() | list() | Iterator():
                return [self.observe(item) for item in value]
            case ringrift.Game():
                return value.state, value.legal(), value.count_legal(), value.turn
            case ringrift.Network():
                trainable = not any(it.is_inference() for it in value.parameters())
                return trainable, self.observe(value.state_dict())
        if dataclasses.is_dataclass(value):
            return self.observe([getattr(value, it.name) for it in dataclasses.fields(value)])
        if inspect.isfunction(value):
            return self.observe(value())
        methods = [it for it in list_methods(name) if it not in MUTATORS | RANDOM_CALLS]
        return [self._call_method(value, method) for method in methods]

    def _call_method(
        self, instance: object, name: str, change: Callable[[object], object] = lambda it: it
    ) -> object:
        try:
            result = self._invoke(name, getattr(instance, name.partition(".")[2]), change)
            if inspect.iscoroutine(result) or inspect.isasyncgen(result):
                result = trio.run(_finish, result)
            return self.observe(result)
        except (ringrift.RefusedError, ringrift.CredentialsError) as error:
            return self.observe(error)

    def _invoke(
        self, name: str, function: Callable, change: Callable[[object], object] = lambda it: it
    ) -> object:
        samples = {**self.arguments, "rng": random.Random(1), "row": self.arguments["row"].copy()}
        keywords = {}
        for key, parameter in inspect.signature(function).parameters.items():
            assert key in samples or f"{name}.{key}" in samples, f"Add a sample for {name}.{key}"
            value = samples.get(f"{name}.{key}", samples.get(key))
            keywords |= value if parameter.kind is parameter.VAR_KEYWORD else {key: value}
        return function(**{key: change(value) for key, value in keywords.items()})


def _keep_structs(change: Callable[[object], object]) -> Callable[[object], object]:
    return lambda value: value if isinstance(value, msgspec.Struct) else change(value)


async def _finish(pending: object) -> object:
    return await pending if inspect.iscoroutine(pending) else [item async for item in pending]


@contextmanager
def closing_clients(instance: object) -> Iterator[object]:
    try:
        yield instance
    finally:
        if isinstance(instance, ringrift.Client):
            instance.close()
        elif isinstance(instance, ringrift.AsyncClient):
            trio.run(instance.aclose)
