"""The move server's routes, limits and model updates."""

import json
import signal
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import httpx
import psutil
import pytest
import trio
import trio.testing
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec import json as msgspec_json
from msgspec.structs import replace

from ringrift import Game
from ringrift.cli.main import exit_on_error
from ringrift.cli.serve import check_host, read_token
from ringrift.engine.config import CONFIGS, Config
from ringrift.engine.notation import cell_names
from ringrift.engine.state import PEND_NAMES, PHASE_NAMES
from ringrift.player.options import Deadline
from ringrift.serve.messages import MoveRequest
from ringrift.serve.moves import compute_move
from ringrift.serve.searcher import Searcher
from ringrift.serve.tasks import AnswerRequest
from ringrift.settings.variables import SERVE_TOKEN_VARIABLE
from ringrift.wire.http.requests import RequestError
from tests.support import dashboard
from tests.support.cli import ringrift
from tests.support.fake_node import fake_node
from tests.support.player import RECOVERY, get_model, get_start, save_model
from tests.support.processes import open_process
from tests.support.serve import LIMITS, connect
from tests.support.waiting import wait_until
from tests.support.webgame import WebGame

TOKEN = "0123456789abcdef"


@pytest.mark.extended
@pytest.mark.parametrize("config", [config.name for config in CONFIGS])
async def test_server_finishes_a_game(config):
    game = Game.from_text(get_start(config))
    async with connect(config, "hex8_2p") as client:
        while game.result is None:
            reply = (await client.post("/move", json={"position": game.state, "seed": 1})).json()
            assert (reply["seat"], reply["model"]["config"]) == (game.seat, config)
            game.play(reply["move"])
            assert reply["next_position"] == game.state
        assert (reply["winner"], reply["next_seat"]) == (game.result.winner, None)
        final = (await client.post("/move", json={"position": game.state})).json()
    assert (final["move"], final["winner"]) == (None, game.result.winner)


async def test_move_list_and_position_give_the_same_response():
    game, moves = Game.new("hex8_2p"), []
    for _ in range(9):
        moves.append(game.legal()[-1])
        game.play(moves[-1])
    async with connect("hex8_2p") as client:
        by_moves = await client.post("/move", json={"moves": moves})
        by_position = await client.post("/move", json={"position": game.state})
    assert by_moves.status_code == 200
    assert by_moves.json() == by_position.json()


@pytest.mark.extended
@pytest.mark.parametrize(
    ("body", "status", "code", "named"),
    [
        ({}, 422, "unknown_config", "hex8_2p"),
        ({"config": "hex8_4p"}, 422, "unknown_config", "hex8_4p"),
        ({"position": RECOVERY.replace("p=1", "p=7")}, 422, "illegal_position", "field p"),
        ({"position": RECOVERY.replace("=0,14", "=0,99")}, 422, "illegal_position", "hand"),
        ({"position": RECOVERY, "config": "hex8_2p"}, 422, "illegal_position", "square8_2p"),
        ({"position": RECOVERY, "swap": True}, 422, "illegal_position", "swap"),
        ({"position": RECOVERY, "moves": ["skip_capture"]}, 422, "illegal_move", "skip_capture"),
        ({"position": RECOVERY, "moves": ["skip_recovery", "x"]}, 422, "illegal_move", "moves[1]"),
        ({"simulations": 17}, 422, "invalid_simulations", "16"),
        ({"simulations": 0}, 422, "invalid_simulations", "16"),
        ({"movse": []}, 400, None, "movse"),
        ({"moves": "a"}, 400, None, "moves"),
        ({"moves": ["a" * LIMITS.max_body_bytes]}, 413, None, str(LIMITS.max_body_bytes)),
    ],
)
async def test_invalid_request_is_named(body, status, code, named):
    async with connect("hex8_2p", "square8_2p") as client:
        response = await client.post("/move", json=body)
    assert (response.status_code, response.json().get("code")) == (status, code)
    assert named in response.json()["error"]


async def test_token_protects_everything_but_the_probes():
    async with connect("hex8_2p", token=TOKEN) as client:
        for header in (b"", b"Bearer ", b"Bearer \xff", f"Basic {TOKEN}", f"Bearer {TOKEN}0"):
            response = await client.post("/move", json={}, headers={"Authorization": header})
            assert response.status_code == 401
        assert (await client.get("/status")).status_code == 401
        assert (await client.get("/ready")).status_code == 200
        headers = {"Authorization": f"Bearer {TOKEN}", "Host": "games.example"}
        assert (await client.post("/move", json={}, headers=headers)).status_code == 200


async def test_web_pages_cannot_use_a_server_without_a_token():
    async with connect("hex8_2p") as client:
        for headers in ({"Host": "games.example"}, {"Origin": "https://games.example"}):
            assert (await client.post("/move", json={}, headers=headers)).status_code == 403


async def test_server_is_not_ready_while_loading():
    async with connect() as client:
        statuses = [(await client.get(path)).status_code for path in ("/live", "/ready", "/move")]
        response = await client.post("/move", json={})
    assert statuses == [200, 503, 405]
    assert (response.status_code, response.headers["retry-after"]) == (503, "1")


async def test_full_queue_returns_429():
    gate, responses = threading.Lock(), []
    async with connect("hex8_2p", gate=gate) as client, trio.open_nursery() as nursery:

        async def post():
            responses.append(await client.post("/move", json={}))

        with gate:
            for _ in range(3):
                nursery.start_soon(post)
            while not responses:
                await trio.sleep(0.001)
            await trio.testing.wait_all_tasks_blocked()
            assert (await client.get("/status")).json()["queued"] == 1
            assert (await client.get("/health")).json()["reason"] == "queue_full"
    assert [response.status_code for response in responses] == [429, 200, 200]
    assert responses[0].json()["code"] == "queue_full"
    assert int(responses[0].headers["retry-after"]) >= 1


async def test_exposed_server_accepts_any_host_name_but_no_web_page():
    async with connect("hex8_2p", is_exposed=True) as client:
        by_name = await client.post("/move", json={}, headers={"Host": "ai-service:8001"})
        by_page = await client.post("/move", json={}, headers={"Origin": "https://games.example"})
    assert (by_name.status_code, by_page.status_code) == (200, 403)


@st.composite
def arbitrary_positions(draw):
    """Draw positions with consistent counts, whether or not a game could reach them."""
    config = Config.parse(draw(st.sampled_from(["hex8_2p", "square8_3p", "hex8_4p"])))
    rng, n = draw(st.randoms(use_true_random=True)), config.players
    stacks, markers, collapsed = (draw(st.sampled_from([0, 1, 5, 30])) for _ in range(3))
    names = cell_names(config.board)
    kinds = rng.choices(
        "SMC.", [stacks, markers, collapsed, draw(st.integers(1, 30))], k=len(names)
    )
    supply = [seat for seat in range(1, n + 1) for _ in range(18)]
    rng.shuffle(supply)
    cells, tallest = {"S": {}, "M": {}, "C": {}, ".": {}}, draw(st.sampled_from([1, 3, 72]))
    for name, kind in zip(names, kinds, strict=True):
        if kind != "S":
            cells[kind][name] = str(rng.randint(1, n))
        elif supply:
            height = rng.randint(1, min(tallest, len(supply)))
            cells[kind][name] = "".join(str(supply.pop()) for _ in range(height))
    hand = [rng.choice([0, supply.count(seat)]) for seat in range(1, n + 1)]
    eliminated = [0] * n
    for _ in range(len(supply) - sum(hand)):
        eliminated[rng.randrange(n)] += 1
    phase, seat = draw(st.sampled_from(PHASE_NAMES[:-1])), rng.randint(1, n)
    own = [name for name, rings in cells["S"].items() if rings[-1] == str(seat)]
    fields = {
        "n": n,
        "ph": phase,
        "p": seat,
        "hand": ",".join(map(str, hand)),
        "elim": ",".join(map(str, eliminated)),
        "terr": ",".join(str([*cells["C"].values()].count(str(q + 1))) for q in range(n)),
        **{kind: ";".join(map(":".join, cells[kind].items())) for kind in "SMC"},
        "must": rng.choice(own) if own and phase in PHASE_NAMES[rng.randint(1, 2) : 4] else "-",
        "pend": rng.choice(PEND_NAMES) if phase.endswith("processing") else "-",
        "rec": rng.randint(0, 1),
        "act": rng.randint(0, 1),
        "lps": f"{rng.randint(0, n)}:{''.join(rng.choices('-01', k=n))}:{rng.randint(0, n)}:"
        f"{rng.choice([0, 2, 9999])}",
        "swap": rng.randint(0, n == 2),
        "win": "-",
    }
    text = "|".join(["RR1", config.board, *(f"{key}={value}" for key, value in fields.items())])
    if draw(st.integers(0, 4)) == 4:
        at = rng.randrange(len(text))
        text = text[:at] + draw(st.text("0123459,;:|-=٣", max_size=3)) + text[at + 1 :]
    return text


@pytest.mark.extended
@settings(max_examples=100)
@given(arbitrary_positions())
def test_arbitrary_position_gets_a_legal_move_or_a_client_error(position):
    models = {config: get_model(config) for config in ("hex8_2p", "square8_3p", "hex8_4p")}
    try:
        response = compute_move(MoveRequest(position=position), 8, models, Deadline())
    except RequestError as error:
        assert error.status == 422
        return
    assert {each.move for each in response.ranked_moves} <= set(Game.from_text(position).legal())
    assert sum(response.win_probabilities) == pytest.approx(1)


@pytest.mark.parametrize("host", ["0.0.0.0", "::", "192.0.2.1", "games.example"])
def test_other_addresses_require_a_token(host):
    with pytest.raises(SystemExit, match="2"), exit_on_error():
        check_host(host, may_expose=False)


@pytest.mark.parametrize(
    "options", [("--time-limit", "0"), ("--time-limit", "nan"), ("--allow-unauthenticated",)]
)
def test_contradictory_or_invalid_options_are_refused(options, monkeypatch):
    monkeypatch.setenv(SERVE_TOKEN_VARIABLE, TOKEN)
    done = ringrift("serve", "builtin", *options)
    assert done.returncode == 2
    assert options[0] in done.stderr


def test_token_is_validated_without_being_printed(tmp_path, monkeypatch, capsys):
    (tmp_path / "token").write_text(f"{TOKEN}\n")
    monkeypatch.setenv(SERVE_TOKEN_VARIABLE, "hunter2")
    assert read_token(tmp_path / "token") == TOKEN
    for file in (None, tmp_path / "absent"):
        with pytest.raises(SystemExit, match="2"), exit_on_error():
            read_token(file)
    assert "hunter2" not in capsys.readouterr().err


@pytest.mark.extended
def test_process_follows_a_promotion_survives_a_crash_and_finishes_requests_on_sigterm():
    with tempfile.TemporaryDirectory(prefix="rr-") as folder, ThreadPoolExecutor(2) as pool:
        data, hashes = Path(folder), []
        for seed in (1, 2):
            file = save_model(data, seed=seed)
            (blobs := data / "blobs" / file.stem[:2]).mkdir(parents=True, exist_ok=True)
            hashes.append(file.rename(blobs / file.stem).name)

        def promote(sha256):
            template = dashboard.MODELS.models[0]
            model = replace(template, sha256=sha256, config="hex8_2p", status="champion")
            view = replace(dashboard.MODELS, models=(model,))
            node.raw["/models"] = (200, msgspec_json.encode(view))

        command = [sys.executable, "-c", "from ringrift.cli.main import main; main()", "serve"]
        command += ["--data", folder, "--port", "0", "--json", "--workers", "1"]
        with fake_node(data / "node.sock") as node:
            promote(hashes[0])
            with open_process(command, stdout=subprocess.PIPE) as process:
                try:
                    url = json.loads(process.stdout.readline())["url"]
                    with httpx.Client(base_url=url, timeout=60, trust_env=False) as client:
                        check_promotion_and_shutdown(client, pool, process, promote, hashes)
                finally:
                    process.kill()


def check_promotion_and_shutdown(client, pool, process, promote, hashes):
    def get_answering_model(simulations=1):
        return client.post("/move", json={"simulations": simulations}).json()["model"]["sha256"]

    assert get_answering_model() == hashes[0]
    promote(hashes[1])
    wait_until(lambda: get_answering_model() == hashes[1])
    (worker,) = psutil.Process(process.pid).children()
    worker.kill()
    wait_until(lambda: not worker.is_running())
    wait_until(lambda: client.get("/health").status_code == 200, 120)
    accepted = [pool.submit(get_answering_model, 1024) for _ in range(2)]
    while not client.get("/status").json()["queued"] and not all(f.done() for f in accepted):
        time.sleep(0.01)
    process.send_signal(signal.SIGTERM)
    assert [future.result() for future in accepted] == [hashes[1]] * 2
    assert process.wait(60) == 0


@pytest.mark.extended
def test_interrupt_ends_only_an_evaluation():
    searcher = Searcher(LIMITS)
    searcher.models = {"hex8_3p": (model := get_model("hex8_3p"))}
    request = WebGame(Game.new("hex8_3p")).build_request(difficulty=7)

    def count_evaluations(operation):
        model.analyzers._analyzers.clear()
        reply = searcher.run(AnswerRequest(operation, json.dumps(request).encode(), 600))
        assert (reply.status, reply.timed_out) == (200, False)
        (analyzer,) = model.analyzers._analyzers.values()
        return analyzer._search.evaluations

    searcher.interrupt_evaluation()
    assert count_evaluations("web_evaluation") == 1
    searcher.interrupt_evaluation()
    assert count_evaluations("web_move") > 1
    assert count_evaluations("web_evaluation") > 1
