"""Listing and fetching recent games across nodes, over an in-memory query transport."""

import zlib
from collections import Counter
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import httpx
import msgspec
import pytest
import trio
from msgspec.structs import replace

from ringrift.node.api.routes import build_app
from ringrift.node.net.queries import MAX_BODY_BYTES
from ringrift.node.services.games import (
    GET_TOPIC,
    LIST_TIMEOUT_S,
    LIST_TTL_S,
    MAX_QUERIED_PEERS,
    GameService,
    choose_peers,
)
from ringrift.node.worker.workspace import CACHE_DIRECTORY
from ringrift.wire import game_files
from ringrift.wire.games import CellChange, GameStepView, GameSummaryView, GameView
from ringrift.wire.http.requests import RequestError
from tests.support import dashboard
from tests.support.blocking import run_after_checkpoint
from tests.support.node.context import fake_context
from tests.support.node.virtual_clock import VirtualClock

MODEL = "a" * 64
PAST = 1_600_000_000.0
STEP = GameStepView(0, "place", (CellChange(1, "stack", 0, 1, 1),), None, 1, (0, 0), (0, 0))


def make_game(at: float = PAST, config: str = "hex8_2p") -> GameView:
    name = game_files.format_name(config, at, 0)
    summary = GameSummaryView(name, config, "", at, MODEL, "model aaaaaaaa", 1, 0, "territory")
    return GameView(summary, 2, True, ((0, 0), (0, 1)), 18, 31, (STEP,))


class Network:
    """The game services of a voter and two workers."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self.handlers: dict[tuple[str, str], Any] = {}
        self.requests: Counter[str] = Counter()
        self.frozen: set[str] = set()
        names = ("voter", "w1", "w2")
        status = SimpleNamespace(nodes=[replace(dashboard.NODE, id=name) for name in names])
        state = SimpleNamespace(
            members=SimpleNamespace(rows=dict.fromkeys(names)),
            work=SimpleNamespace(selfplay_claims={}),
            models=SimpleNamespace(rows={MODEL: SimpleNamespace(generation=12)}),
        )
        self.voter, _, _ = (self._create_service(name, state, status) for name in names)

    def _create_service(self, name: str, state: object, status: object) -> GameService:
        queries = SimpleNamespace(
            register=lambda topic, handler: self.handlers.update({(name, topic): handler}),
            request=self.request,
        )
        paths = SimpleNamespace(work=self._root / name)
        node = fake_context(
            me=name,
            state=lambda: state,
            paths=paths,
            queries=queries,
            blocking=run_after_checkpoint,
        )
        return GameService(node, SimpleNamespace(status=status))

    async def request(self, node: str, topic: str, body: bytes) -> bytes:
        self.requests[node] += 1
        if node in self.frozen:
            await trio.sleep_forever()
        return await self.handlers[node, topic](body)

    def save(self, node: str, game: GameView, content: bytes | None = None) -> Path:
        path = self._root / node / CACHE_DIRECTORY / game_files.DIRECTORY / game.summary.id
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(game_files.encode_game(game) if content is None else content)
        return path

    async def get(self, path: str) -> httpx.Response:
        transport = httpx.ASGITransport(build_app(self.voter.routes, 1024))
        async with httpx.AsyncClient(transport=transport, base_url="http://localhost") as client:
            return await client.get(path)


@pytest.fixture
def network(tmp_path: Path) -> Network:
    return Network(tmp_path)


async def test_voter_serves_the_newest_games_of_each_configuration(network: Network):
    network.save("w1", make_game(PAST - 1, "square19_2p"))
    for n in range(12):
        network.save(f"w{1 + n % 2}", make_game(PAST + n))
    listed = (await network.get("/games")).json()["games"]
    assert [game["at"] - PAST for game in listed] == [11, 10, 9, 8, 7, 6, 5, 4, -1]
    assert (listed[0]["node"], listed[0]["player"]) == ("w2", "generation 12")

    response = await network.get(f"/games/{listed[0]['id']}")
    assert response.json()["summary"] == listed[0]
    assert msgspec.json.decode(response.content, type=GameView).steps == (STEP,)


async def test_repeated_requests_are_served_from_the_cache(network: Network, autojump_clock):
    network.save("w1", make_game())
    async with trio.open_nursery() as nursery:
        for _ in range(5):
            nursery.start_soon(network.voter.list_games)
    [summary] = (await network.voter.list_games()).games
    for _ in range(5):
        await network.voter.fetch_game(summary.id)
    assert network.requests["w1"] == 2

    network.save("w1", make_game(PAST + 1))
    await trio.sleep(LIST_TTL_S + 0.1)
    assert len((await network.voter.list_games()).games) == 2


async def test_frozen_node_is_reported_and_does_not_hide_other_games(
    network: Network, autojump_clock
):
    network.save("w2", make_game())
    network.frozen.add("w1")
    with trio.fail_after(LIST_TIMEOUT_S + 0.1):
        listing = await network.voter.list_games()
    assert (len(listing.games), listing.unavailable) == (1, ("w1",))


@pytest.mark.parametrize(
    ("game_id", "status"),
    [
        ("nonsense", 400),
        ("w1:..", 400),
        (f"stranger:{make_game().summary.id}", 404),
        (f"w1:{make_game().summary.id}", 404),
    ],
)
async def test_invalid_and_expired_ids_are_rejected(network: Network, game_id: str, status: int):
    assert (await network.get(f"/games/{game_id}")).status_code == status


async def test_query_cannot_read_other_files(network: Network):
    path = network.save("w1", make_game())
    (path.parents[1] / "secret").write_text("secret")
    with pytest.raises(RequestError) as raised:
        await network.request("w1", GET_TOPIC, b"../secret")
    assert raised.value.status == 400


def encode_with_step(**fields) -> bytes:
    return game_files.encode_game(replace(make_game(), steps=(replace(STEP, **fields),)))


INVALID_FILES = {
    "empty": b"",
    "truncated": game_files.encode_game(make_game())[:-2],
    "another game": game_files.encode_game(make_game(PAST + 1)),
    "oversized": b"\n" + zlib.compress(b" " * (4 * game_files.MAX_JSON_BYTES)),
    "seat": encode_with_step(seat=2),
    "cell": encode_with_step(target=2),
    "scores": encode_with_step(territory=(0,)),
    "values": encode_with_step(values=(2.0, -1.0)),
}


@pytest.mark.parametrize("name", INVALID_FILES)
async def test_invalid_game_from_a_peer_is_rejected(network: Network, name: str):
    path = network.save("w1", make_game(), INVALID_FILES[name])
    assert (await network.get(f"/games/w1:{path.name}")).status_code == 502
    assert (await network.get("/games")).status_code == 200


async def test_peer_cannot_forge_the_node_or_time_or_send_escape_codes(network: Network):
    game = make_game(PAST * 2)
    forged = replace(game.summary, node="w2", ending="\x1b[2Jterritory")
    network.save("w1", replace(game, summary=forged))
    [summary] = (await network.voter.list_games()).games
    assert (summary.node, summary.ending) == ("w1", "territory")
    assert summary.at <= VirtualClock().wall_ms() / 1000


def test_peers_are_bounded_and_cover_every_configuration():
    nodes = [replace(dashboard.NODE, id=f"n{n:03}", alive=n != 1) for n in range(200)]
    playing = [("hex8_2p", node.id) for node in nodes] + [("square19_4p", "n199")]
    peers = choose_peers("n000", nodes, playing)
    assert len(peers) == MAX_QUERIED_PEERS
    assert "n199" in peers
    assert not {"n000", "n001"} & set(peers)


def test_game_file_fits_in_a_query_response():
    assert game_files.MAX_FILE_BYTES <= MAX_BODY_BYTES
