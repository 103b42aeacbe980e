"""Compare a served move with the bare search, and promote a model under load.

    python -m benchmarks.serve [--preset scout] [--positions 200] [--clients 50]

It starts a node that runs no jobs, imports two untrained hex8_2p models and runs `ringrift serve`
on one core. It needs Linux and takes about a minute. Exits 1 if a target is missed.

1. Latency. Each position is searched with 64 simulations by the match player in this process, and
   by the server from its notation and from its move list. The three are interleaved on the server's
   core. `wall` includes this client's HTTP code; `CPU` covers the server and is less affected
   by other load. The target is at most 1.5 times the bare search.
2. Load. Clients play whole games while the other model is promoted and then rolled back. They fill
   the queue, which is shortened to provoke status 429. Every other failure misses the target.
"""

import argparse
import http.client
import json
import os
import random
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import psutil
import torch

from ringrift import (
    Client,
    ClientError,
    Config,
    Game,
    WeightsInfo,
    initial_network,
    load_evaluator,
    save_weights,
)
from ringrift.train.base.process import retain_freed_memory
from ringrift.train.games.player import Position, match_player
from ringrift.wire.actions import SetChampion

CONFIG = Config.parse("hex8_2p")
SIMULATIONS = 64
MAX_RATIO = 1.5
PHASE_S = 5.0
TIMEOUT_S = 180.0
RINGRIFT = (sys.executable, "-c", "from ringrift.cli.main import main; main()")
PROFILE = """
[node]
disk_floor_bytes = 0
[worker]
kinds = []
[pipeline]
configs = ["hex8_2p"]
[discovery]
mdns = false
tailscale = false
[peers]
listen = "127.0.0.1"
"""


@contextmanager
def run_process(*arguments: object, log: Path) -> Iterator[subprocess.Popen[bytes]]:
    command = [*RINGRIFT, *map(str, arguments)]
    with (
        log.open("wb") as stderr,
        subprocess.Popen(command, stdout=subprocess.PIPE, stderr=stderr) as process,
    ):
        try:
            yield process
        except Exception:
            print(log.read_text()[-2000:], file=sys.stderr)
            raise
        finally:
            process.terminate()


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while time.monotonic() < deadline:
        with suppress(ClientError):
            if condition():
                return
        time.sleep(0.05)
    raise TimeoutError(f"The condition was not met within {TIMEOUT_S:g} s.")


def find_port_offset() -> int:
    while True:
        offset = random.randrange(2_000, 20_000)
        with suppress(OSError), ExitStack() as stack:
            for port in (8770, 8775, 8790):
                stack.enter_context(socket.create_server(("127.0.0.1", port + offset)))
            return offset


def create_model(directory: Path, preset: str, seed: int) -> Path:
    network = initial_network(CONFIG, seed, preset)
    info = WeightsInfo(
        config=CONFIG.name, architecture=network.architecture, parent=None, run_id=""
    )
    return save_weights(directory, network, info).path


def post_move(connection: http.client.HTTPConnection, body: object) -> tuple[int, Any, str | None]:
    """Return the status, JSON body and Retry-After header."""
    connection.request("POST", "/move", json.dumps(body).encode())
    response = connection.getresponse()
    return response.status, json.loads(response.read()), response.getheader("Retry-After")


def sample_decisions(count: int) -> list[tuple[Game, list[str]]]:
    """Return one decision from each of `count` random games, so that no search tree is reused."""
    rng, samples = random.Random(1), []
    for _ in range(count):
        game, moves, decisions = Game.new(CONFIG.name), [], []
        while legal := game.legal():
            if len(legal) > 1:
                decisions.append((game.copy(), list(moves)))
            moves.append(rng.choice(legal))
            game.play(moves[-1])
        samples.append(rng.choice(decisions))
    return samples


def measure_latency(address: str, server_pid: int, model: Path, positions: int) -> bool:
    samples = sample_decisions(positions)
    evaluator = load_evaluator(CONFIG, model, seed=0, device="cpu")
    player = match_player(samples[0][0].tables, evaluator, SIMULATIONS, slots=1)
    player.choose([Position(Game.new(CONFIG.name).row, None, None)])
    connection = http.client.HTTPConnection(address, timeout=TIMEOUT_S)
    pids = [server_pid, *(worker.pid for worker in psutil.Process(server_pid).children())]
    server_clocks = [(~pid << 3) | 2 for pid in pids]  # as from clock_getcpuclockid(3)
    wall, cpu = Counter[str](), Counter[str]()

    @contextmanager
    def measure(name: str, *clocks: int) -> Iterator[None]:
        wall_start, cpu_start = time.perf_counter(), sum(map(time.clock_gettime, clocks))
        yield
        wall[name] += time.perf_counter() - wall_start
        cpu[name] += sum(map(time.clock_gettime, clocks)) - cpu_start

    with closing(connection):
        for game, moves in samples:
            position = Position(game.row, None, None)
            with measure("bare search", time.CLOCK_THREAD_CPUTIME_ID):
                player.choose([position])
            for name, body in (("position", {"position": game.state}), ("moves", {"moves": moves})):
                with measure(f"served, {name}", *server_clocks):
                    status, reply, _ = post_move(connection, body)
                assert status == 200, reply
    length = sum(len(moves) for _, moves in samples) / positions
    print(f"{positions} positions, {length:.0f} moves into the game on average")
    print(f"{'':18}{'wall ms':>8}{'ratio':>7}{'CPU ms':>8}{'ratio':>7}")
    for name in wall:
        columns = (
            f"{1e3 * t[name] / positions:8.2f}{t[name] / t['bare search']:7.2f}"
            for t in (wall, cpu)
        )
        print(f"{name:18}{''.join(columns)}")
    return all(max(times.values()) <= MAX_RATIO * times["bare search"] for times in (wall, cpu))


def play_games(address: str, seed: int, outcomes: list[str], stop: threading.Event) -> None:
    """Play whole games, and record the answering model's hash or the failure of each request."""
    game, moves = Game.new(CONFIG.name), []
    with closing(http.client.HTTPConnection(address, timeout=TIMEOUT_S)) as connection:
        while not stop.is_set():
            try:
                status, reply, retry = post_move(connection, {"moves": moves, "seed": seed})
                if status == 429 and retry and reply["code"] == "queue_full":
                    outcomes.append("429")
                    stop.wait(int(retry))
                    continue
                if status != 200:
                    raise ValueError(f"status {status}: {reply}")
                game.play(reply["move"])
            except (OSError, ValueError, http.client.HTTPException) as error:
                outcomes.append(f"failed: {error!r}")
                return
            outcomes.append(reply["model"]["sha256"])
            moves.append(reply["move"])
            if game.result is not None:
                game, moves = Game.new(CONFIG.name), []


def measure_load(address: str, node: Client, hashes: list[str], clients: int) -> bool:
    outcomes, stop, started = list[str](), threading.Event(), time.monotonic()
    with ThreadPoolExecutor(clients) as pool:
        futures = [pool.submit(play_games, address, n, outcomes, stop) for n in range(clients)]
        try:
            for name, model, expected in (
                ("promotion", hashes[1], hashes[1]),
                ("rollback", None, hashes[0]),
            ):
                time.sleep(PHASE_S)
                node.act(SetChampion(config=CONFIG.name, model=model))
                changed, seen = time.monotonic(), len(outcomes)
                wait_until(lambda expected=expected, seen=seen: expected in outcomes[seen:])
                print(f"{name}: served after {time.monotonic() - changed:.1f} s")
            time.sleep(PHASE_S)
        finally:
            stop.set()
    for future in futures:
        future.result()
    counts = Counter(outcomes)
    first, second, rejected = (counts.pop(key, 0) for key in (*hashes, "429"))
    print(
        f"{clients} clients: {first} moves from the first model and {second} from the second "
        f"({(first + second) / (time.monotonic() - started):.0f}/s), {rejected} responses with "
        f"status 429, {counts.total()} failures"
    )
    for failure, count in counts.most_common(5):
        print(f"  {count} x {failure}")
    return not counts


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--preset", default="scout", help="network architecture")
    parser.add_argument("--positions", type=int, default=200)
    parser.add_argument("--clients", type=int, default=50)
    options = parser.parse_args()
    torch.set_num_threads(1)
    retain_freed_memory()
    cores = os.sched_getaffinity(0)
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="rr-")))
        (folder / "profile.toml").write_text(PROFILE)
        target = ("--profile", folder / "profile.toml", "--data", folder / "node")
        stack.enter_context(
            run_process("node", *target, "--port-offset", find_port_offset(), log=folder / "1.log")
        )
        models = [create_model(folder, options.preset, seed) for seed in (1, 2)]
        node = stack.enter_context(Client(folder / "node" / "node.sock"))
        wait_until(lambda: node.status().readiness == "ready")
        subprocess.run([*RINGRIFT, "import", *models, *target], check=True, stdout=sys.stderr)
        node.act(SetChampion(config=CONFIG.name, model=models[0].stem))
        wait_until(lambda: any(model.status == "champion" for model in node.models().models))

        os.sched_setaffinity(0, {max(cores)})  # The server inherits this.
        limits = ("--simulations", SIMULATIONS, "--max-queue", options.clients * 4 // 5)
        server = stack.enter_context(
            run_process("serve", *target, *limits, "--port", 0, "--json", log=folder / "2.log")
        )
        address = urlsplit(json.loads(server.stdout.readline())["url"]).netloc
        is_fast = measure_latency(address, server.pid, models[0], options.positions)
        os.sched_setaffinity(0, cores)
        is_reliable = measure_load(address, node, [m.stem for m in models], options.clients)
    return 0 if is_fast and is_reliable else 1


if __name__ == "__main__":
    sys.exit(main())
