"""A fake ``python -m ringrift.train.job`` that implements the job protocol without computing.

Usage: fake_job.py BEHAVIOR [SECONDS_PER_STEP]

"good" succeeds, and the other behaviors each simulate a failure. Append a kind of work or a game
configuration, as in "garbage training", to fail only those jobs. Mixed-version tests run this file
from older checkouts too, so its path must not change.
"""

import hashlib
import json
import os
import select
import signal
import struct
import sys
import time
from pathlib import Path

stopped = False


def on_term(*_: object) -> None:
    global stopped
    stopped = True


def emit(**line: object) -> None:
    if sys.argv[1] == f"overflow {line['line']}":
        line.get("result", line)["decisions"] = 2**63 - 1
    if sys.argv[1] == f"impossible {line['line']}":
        report = line.get("result", line)
        report["distinct_games" if "distinct_games" in report else "decisions"] = 2**53
    sys.stdout.write(json.dumps(line) + "\n")
    sys.stdout.flush()


def wait_for_stop(seconds: float) -> bool:
    """Sleep, and return whether SIGTERM or stdin EOF requested a stop."""
    global stopped
    end = time.monotonic() + seconds
    while not stopped and time.monotonic() < end:
        ready, _, _ = select.select([sys.stdin], [], [], 0.01)
        if ready and not os.read(0, 1):
            stopped = True
    return stopped


def write_output(out_dir: Path, content: bytes, suffix: str) -> tuple[str, str, int]:
    sha256 = hashlib.sha256(content).hexdigest()
    path = out_dir / f"{sha256}{suffix}"
    path.write_bytes(content)
    return str(path), sha256, len(content)


def write_shard(spec: dict, first: int, games: int) -> tuple[Path, str, int]:
    """Write a valid shard without samples, because recovery parses unreported shards.

    The format is duplicated because importing `ringrift.train.data.shards` takes half a second.
    """
    import msgspec

    from ringrift.train.base.artifacts import seal, write_artifact

    seats = int(spec["config"][-2])
    header = {
        "config": spec["config"], "run_id": spec["run_id"], "first_game": first, "games": games,
        "source": "untrained" if spec["weights"] is None else spec["weights"]["sha256"],
        "full_simulations": 32, "full_considered": 8, "cheap_simulations": 8,
        "cheap_considered": 4, "full_fraction": 0.25, "swap": False,
    }  # fmt: skip
    ranking, no_rows = [*range(1, seats + 1)], [b""] * 12
    packed = [
        [n, n, 0, ["a1", "b2"], [], n % seats, ranking, no_rows]
        for n in range(first, first + games)
    ]
    if sys.argv[1] == "inverted":
        for game in packed:
            values = struct.pack(f"<{seats}f", *(seat != game[5] for seat in range(seats)))
            zero = bytes(4)
            game[7] = [zero, zero, zero, b"\0", zero, zero, b"", b"", b"", values, values, zero]
    content = seal("shard", 2, msgspec.msgpack.encode([header, packed, [None, None, 0]]))
    file = write_artifact(Path(spec["out_dir"]), "shard", lambda out: out.write(content))
    return file.path, file.sha256, file.bytes


def run_selfplay(spec: dict, pace_s: float) -> None:
    played = 0
    while played < spec["games"] and not wait_for_stop(pace_s):
        games = min(spec["games_per_shard"], spec["games"] - played)
        path, sha256, size = write_shard(spec, played, games)
        if sys.argv[1] == "unreported-shard":
            os.kill(os.getpid(), signal.SIGKILL)
        emit(
            line="shard", path=str(path), sha256=sha256, bytes=size,
            run_id=spec["run_id"], first_game=played, games=games, decisions=20 * games,
            full_rows=5 * games, steps=2 * games,
        )  # fmt: skip
        played += games
        emit(line="progress", done=played, total=spec["games"], unit="games", rate=games / 0.1)
    result = {"of": "selfplay", "games": played, "decisions": 0, "seconds": 0.1}
    emit(line="finished", result=result, partial=played < spec["games"])


def build_weights(spec: dict) -> bytes:
    """Return a unique safetensors file with metadata and no tensors, which can be exported."""
    metadata = json.dumps({"config": spec["config"], "nonce": os.urandom(16).hex()})
    header = json.dumps({"__metadata__": {"ringrift": metadata}}, separators=(",", ":")).encode()
    header += b" " * (-len(header) % 8)
    return len(header).to_bytes(8, "little") + header


def run_training(spec: dict, pace_s: float) -> None:
    emit(line="progress", done=0, total=1, unit="rows", rate=None)
    if wait_for_stop(pace_s):
        folder = Path(spec["checkpoint_dir"])
        folder.mkdir(parents=True, exist_ok=True)
        (folder / f"{spec['run_id']}-0.checkpoint").write_bytes(b"checkpoint")
        emit(line="finished", result=None, partial=True)
        return
    path, sha256, size = write_output(Path(spec["out_dir"]), build_weights(spec), ".safetensors")
    state = write_output(Path(spec["out_dir"]), os.urandom(64), ".state")
    reuse = min(1.0, spec["max_reuse"])
    result = {
        "of": "training", "path": path, "sha256": sha256, "bytes": size,
        "dataset_sha256": hashlib.sha256(b"dataset").hexdigest(), "rows": max(1, spec["new_rows"]),
        "rows_drawn": int(reuse * spec["new_rows"]), "steps": 10 * spec["threads"], "reuse": reuse,
        "policy_loss": 2.0, "value_loss": 0.6, "holdout_policy_loss": None,
        "holdout_value_loss": None, "parameters_changed": spec["learning_rate"] > 0, "seconds": 0.1,
        "state_path": state[0], "state_sha256": state[1], "state_bytes": state[2],
    }  # fmt: skip
    emit(line="finished", result=result, partial=False)


def run_transfer(spec: dict, pace_s: float) -> None:
    weights = build_weights({**spec, "parent": spec["source"]})
    path, sha256, size = write_output(Path(spec["out_dir"]), weights, ".safetensors")
    emit(line="finished", result={"of": "transfer", "path": path, "sha256": sha256, "bytes": size})


def run_evaluation(spec: dict, pace_s: float) -> None:
    if spec.get("games"):
        report_games(spec)
        return
    if sys.argv[1] == "partial":
        emit_decisions(spec, 1)
    if wait_for_stop(pace_s) and sys.argv[1] != "partial":
        emit(line="finished", result=None, partial=True)
        return
    opponent = spec["opponent"]
    rotations = int(spec["config"][-2])
    openings = spec["openings"]
    openings = 5 if stopped else openings
    result = {
        "of": "evaluation",
        "opponent": opponent if isinstance(opponent, str) else opponent["sha256"],
        "blocks": [rotations] * openings, "rotations": rotations,
        "distinct_openings": openings, "distinct_games": rotations * openings,
        "seconds": 0.1,
    }  # fmt: skip
    emit(line="finished", result=result, partial=stopped)


def report_games(spec: dict) -> None:
    """Report a panel task. The candidate wins every game, unless the mode is `lie evaluation`."""
    games, seats = spec["games"], int(spec["config"][-2])
    result = {
        "of": "games", "wins": [sys.argv[1] != "lie evaluation"] * len(games), "seconds": 0.1,
        "distinct_openings": len({game // seats for game in games}), "distinct_games": len(games),
    }  # fmt: skip
    emit(line="finished", result=result)


def emit_decisions(spec: dict, decisions: int) -> None:
    figures = {"decisions": decisions}
    total = spec["games"] if spec["kind"] == "selfplay" else 0
    emit(line="progress", done=0, total=total, unit="games", rate=None, figures=figures)


def run_check(spec: dict) -> None:
    """Pass every stage, unless the file that `FAKE_WRONG_ANSWERS` names exists."""
    if Path(os.environ.get("FAKE_WRONG_ANSWERS") or "/nonexistent").exists():
        emit(line="stage", stage=spec["stages"][0], error="simulated noise", cause="wrong_answer")
    else:
        for stage in spec["stages"]:
            emit(line="stage", stage=stage)
    emit(line="finished", result=None)


def main() -> None:
    behavior, pace_s = sys.argv[1], float(sys.argv[2]) if len(sys.argv) > 2 else 0.05
    signal.signal(signal.SIGTERM, signal.SIG_IGN if behavior == "ignore-sigterm" else on_term)
    spec = json.loads(sys.stdin.readline())
    if spec["kind"] == "check":
        run_check(spec)
        return
    word, _, kind = behavior.partition(" ")
    if kind in ("selfplay", "training", "evaluation"):
        behavior = word if kind == spec["kind"] else "good"
    elif "_" in kind:
        behavior = word if kind == spec["config"] else "good"
    emit(line="heartbeat")
    if behavior == "long-games":
        for decisions in range(40):
            emit_decisions(spec, decisions)
            wait_for_stop(0.05)
    if behavior == "stall":
        emit_decisions(spec, 1)
        while not wait_for_stop(0.05):
            emit(line="heartbeat")
    elif behavior == "garbage":
        print("Loading model... done!", flush=True)
        wait_for_stop(60)
    elif behavior == "long-line":
        sys.stdout.write("x" * 3_000_000)
        sys.stdout.flush()
        wait_for_stop(60)
    elif behavior == "dying":
        os.kill(os.getpid(), signal.SIGKILL)
    elif behavior == "crash":
        raise SystemExit("simulated crash")
    elif behavior == "exception":
        raise RuntimeError("[red]simulated[/] \x1b[2Jexception")
    elif behavior == "gpu-full":
        emit(line="failed", reason="CUDA out of memory", code="gpu_full")
        sys.exit(1)
    elif behavior == "refuse":
        emit(line="failed", reason="spec: games must be positive")
        sys.exit(2)
    elif behavior in ("silent", "ignore-sigterm"):
        while True:
            time.sleep(0.05)
            if stopped:
                sys.exit(0)
    else:
        jobs = {
            "selfplay": run_selfplay,
            "training": run_training,
            "transfer": run_transfer,
            "evaluation": run_evaluation,
        }
        jobs[spec["kind"]](spec, pace_s)


main()
