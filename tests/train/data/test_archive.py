"""Reading, replaying and converting recorded games in the old and current formats."""

import gzip
import json
import pickle
import re
import sqlite3
import zipfile
from contextlib import closing
from itertools import islice
from pathlib import Path

import numpy as np
import pytest
from msgspec.structs import replace

from ringrift.base.text import MAX_RECORD_BYTES
from ringrift.engine import trace
from ringrift.engine.config import CONFIGS, Config
from ringrift.engine.game import Game
from ringrift.train.data.archive import batches, database, entries
from ringrift.train.data.archive.conversion import ConvertedGame, Converter
from ringrift.train.data.archive.errors import RejectedGameError, SourceError, UnrelatedFileError
from ringrift.train.data.archive.matching import MoveMatcher
from ringrift.train.data.archive.records import Record, decode, parse_notation, parse_record
from ringrift.train.data.archive.sources import detect_format, read_entries
from ringrift.train.data.dataset import build_dataset
from ringrift.train.data.replay import Referee
from ringrift.train.data.shards import read_shard, unpack_rows
from ringrift.wire.job import Weights
from tests.support.train.legacy_games import (
    PlayedGame,
    build_final_state,
    build_record,
    insert_games,
    play_games,
    write_database,
    write_jsonl,
)
from tests.support.train.windows import load_training_window


@pytest.fixture(scope="module")
def games() -> list[PlayedGame]:
    return list(play_games("hex8_2p", 30, seed=1))


def notation(game: PlayedGame) -> tuple[str, ...]:
    return tuple(text for _, text in game.moves)


def convert(record: dict) -> ConvertedGame:
    game = parse_record(decode(json.dumps(record), Record))
    return Converter(game.config).convert(game)


def reject(record: dict) -> str:
    with pytest.raises(RejectedGameError) as caught:
        convert(record)
    return caught.value.reason


def read(path: Path, after: int | None = None) -> list:
    return [entry.game for entry in read_entries(path, detect_format(path), after)]


def write_batch(directory: Path, converted: list[ConvertedGame]):
    packed = {bytes([number]): game.packed for number, game in enumerate(converted)}
    return batches.Batch(converted[0].config, converted[0].swap, packed).write(directory)[1]


def sampled_steps(game: ConvertedGame) -> list[int]:
    return np.frombuffer(game.packed.rows.steps, "<i4").tolist()


@pytest.mark.extended
@pytest.mark.parametrize("config", CONFIGS, ids=lambda config: config.name)
def test_every_configuration_converts_to_the_same_game(config):
    (game,) = play_games(config.name, 1, seed=2)
    converted = convert(build_record(game))
    assert (converted.packed.moves, converted.ending) == (notation(game), "exact")
    assert converted.packed.winner + 1 == game.winner


@pytest.mark.extended
def test_games_with_recoveries_yield_valid_samples(tmp_path):
    played = play_games("square8_4p", 999, seed=1)
    chosen = [*islice((game for game in played if "recovery_slide" in str(game.moves)), 5)]
    converted = [convert(build_record(game)) for game in chosen]
    assert [game.packed.moves for game in converted] == list(map(notation, chosen))
    assert any(any(game.packed.rows.parts) for game in converted)
    samples = build_dataset(chosen[0].config, *read_shard(write_batch(tmp_path, converted).path))
    assert samples.full.all() and samples.policy.sum(dtype=float) == samples.rows


@pytest.mark.parametrize(
    ("phase", "markers", "forms"),
    [
        ("movement", "0,0:1;1,0:1;2,1:1;3,0:1", ["2,0 1 ", "2,0 2 "]),
        ("movement", "4,4:1", ["fallback", "stack_strike"]),
        ("line_processing", "0,0:1;0,1:1;0,2:1;0,3:1;2,0:1;2,1:1;2,2:1", ["option 1", "option 2"]),
    ],
)
def test_rare_moves_are_matched_in_both_notations(phase, markers, forms):
    game = Game.from_text(
        f"RR1|square8|n=3|ph={phase}|p=1|hand=0,9,9|elim=0,0,0|terr=0,0,0|S=5,5:12;7,7:13"
        f"|M={markers}|C=|must=-|pend=-|rec=0|act=0|lps=1:1--:0:0|swap=0|win=-"
    )
    config, legal = Config("square8", 3), Referee(game.tables).legal_moves(game.row)
    texts = [text for text in game.legal() if text != "skip_recovery"]
    assert all(form in str(texts) for form in forms)
    record = build_record(PlayedGame(config, [(1, text) for text in texts], 1))
    old = parse_record(decode(json.dumps(record), Record)).moves
    for moves in (old, [parse_notation(config, text) for text in texts]):
        found = [MoveMatcher(config).find(move, game.row, legal) for move in moves]
        assert found == list(range(len(texts)))


def test_targets_are_the_recorded_move_and_the_replayed_outcome(games):
    game = games[0]
    packed = convert(build_record(game, winner=3 - game.winner)).packed
    first = unpack_rows(packed.rows, 2)[0]
    legal = trace.new_start("hex8_2p", swap=False).game().legal()
    assert first.policy.tolist() == [text == game.moves[0][1] for text in legal]
    assert first.root_value[game.winner - 1] == 1 == first.root_value.sum()


def test_random_players_get_no_policy_target(games, tmp_path):
    converted = convert(build_record(games[0], player_2_ai_type="random"))
    for row in unpack_rows(converted.packed.rows, 2):
        assert row.full == (games[0].moves[row.step][0] == 1)
    file = write_batch(tmp_path, [convert(build_record(games[1], engine_mode="random-only"))])
    assert file.full_rows == 0 < file.decisions
    window = load_training_window(
        tmp_path,
        games[0].config,
        [
            Weights(each.sha256, str(each.path))
            for each in (write_batch(tmp_path, [converted]), file)
        ],
        window_rows=200_000,
        progress=lambda *_: None,
        stop=lambda: False,
        note=print,
    )
    assert window.dataset.games == 2


def test_omitted_passes_are_added_without_samples(games):
    game = games[0]
    skips = {at for at, (_, text) in enumerate(game.moves) if text.startswith("skip_")}
    actions = [move for move in game.moves if not move[1].startswith(("skip_", "no_"))]
    whole, sparse = convert(build_record(game)), convert(build_record(game._replace(moves=actions)))
    assert skips and sparse.packed.moves == whole.packed.moves
    assert set(sampled_steps(sparse)) == set(sampled_steps(whole)) - skips


@pytest.mark.extended
def test_last_payment_is_added_without_a_sample(games):
    paid = [game for game in games if game.moves[-1][1].startswith("eliminate")]
    assert paid
    for game in paid:
        record = build_record(game._replace(moves=game.moves[:-1]))
        converted = convert(record)
        assert (converted.ending, converted.packed.winner + 1) == ("completed", game.winner)
        assert max(sampled_steps(converted)) < len(game.moves) - 1
        assert reject(record | {"winner": None}) == "unfinished"


def test_moves_after_the_end_are_truncated(games):
    game = games[0]
    longer = game._replace(moves=[*game.moves, *game.moves[:2]], winner=3 - game.winner)
    converted = convert(build_record(longer))
    assert (converted.ending, converted.packed.winner + 1) == ("truncated", game.winner)


def test_rejection_reasons(games):
    game = next(g for g in games if any("eliminate" in text for text in notation(g)[:-20]))
    record = build_record(game)
    moves = record["moves"]
    unpaid = [move for move in moves if move["type"] != "eliminate_rings_from_stack"]
    assert reject(record | {"moves": unpaid}) == "missing_payment"
    assert reject(record | {"moves": moves[:8]}) == "unfinished"
    assert reject(record | {"moves": moves[1:]}) == "illegal_move"
    assert reject(record | {"moves": [*moves[:8], {"type": "resign"}]}) == "illegal_move"
    for change in ({"placementCount": 2**40}, {"to": {"x": 99, "y": 0}}, {"player": 2}):
        assert reject(record | {"moves": [moves[0] | change, *moves[1:]]}) == "illegal_move"
    assert reject(record | {"moves": None}) == "no_moves"
    assert reject(record | {"board_type": "square5"}) == "custom_rules"
    assert reject(record | {"moves": [{"type": "place_ring", "to": "a1"}]}) == "malformed"


def test_dialects_convert_to_the_same_game(games):
    game = games[1]
    text = json.dumps(build_record(game, mcts_policy=float("nan")))
    snake = re.sub("(?<=[a-z]{2})[A-Z]", lambda match: "_" + match[0].lower(), text)
    older = text.replace("choose_territory_option", "process_territory_region")
    camel = text.replace("board_type", "boardType").replace("num_players", "numPlayers")
    for variant in (snake.replace('"from"', '"from_pos"'), older, camel):
        assert convert(json.loads(variant)).packed.moves == notation(game)


@pytest.mark.extended
def test_own_records_convert_unless_their_rules_differ():
    game = next(
        game for game in play_games("hex8_2p", 999, 1, swap=True) if (2, "swap_sides") in game.moves
    )
    start = trace.new_start("hex8_2p", swap=True)
    record = trace.build_record(start, [*notation(game)], seats=("a", "b"), seed=1, resigned=None)
    converted = convert(record)
    assert converted.swap and converted == convert(build_record(game))
    assert reject(record | {"rules": {"lpsRounds": 2}}) == "custom_rules"
    assert reject(record | {"init": start.state.replace("18,18", "9,9")}) == "custom_rules"
    assert reject(record | {"result": None}) == "unfinished"


def test_text_variants_read_the_same(games, tmp_path):
    clean = write_jsonl(tmp_path / "clean", games[:2])
    text = clean.read_text()
    for content in (
        text.encode("utf-8-sig"),
        text.encode("utf-16"),
        text.replace("\n", "\r\n").encode(),
        ("\n" + text.replace("\n", "\n \n")).encode(),
        text.rstrip().encode(),
        gzip.compress(text.encode("utf-8-sig")),
        "\n".join(json.dumps(build_record(game), indent=2) for game in games[:2]).encode(),
    ):
        (tmp_path / "variant").write_bytes(content)
        assert read(tmp_path / "variant") == read(clean)


def test_malformed_line_does_not_stop_the_file(games, tmp_path):
    path = write_jsonl(tmp_path / "games", games[:1])
    path.write_bytes(b'{"cut": \xff\n' + path.read_bytes() + b"[" * 100_000)
    assert [isinstance(game, RejectedGameError) for game in read(path)] == [True, False, True]


@pytest.mark.extended
def test_decompression_is_bounded(games, tmp_path, monkeypatch):
    line = write_jsonl(tmp_path / "games", games[:1]).read_bytes()
    monkeypatch.setattr(entries, "RATIO_EXEMPT_BYTES", 0)
    for start in (line, b"SQLite format 3\0"):
        (tmp_path / "bomb").write_bytes(gzip.compress(start + b" " * (8 << 20)))
        with pytest.raises(SourceError, match="decompresses"):
            read(tmp_path / "bomb")


@pytest.fixture
def db(games, tmp_path) -> Path:
    return write_database(tmp_path / "what? #1.db", games[:3])


def execute(path: Path, script: str) -> None:
    with closing(sqlite3.connect(path)) as connection:
        connection.executescript(script)


def test_database_is_read_without_changing_its_directory(db, games, tmp_path_factory):
    before = db.read_bytes()
    expected = read(write_jsonl(tmp_path_factory.mktemp("other") / "games", games[:3]))
    assert (read(db), read(db, after=2)) == (expected, expected[2:])
    assert [*db.parent.iterdir()] == [db] and db.read_bytes() == before
    db.write_bytes(gzip.compress(before, 1))
    assert read(db) == expected


@pytest.mark.parametrize("can_open_in_place", [True, False])
def test_games_in_the_write_ahead_log_are_read(db, games, monkeypatch, can_open_in_place):
    if not can_open_in_place:  # as in a read-only directory, which root could still write to
        monkeypatch.setattr(database, "_connect_in_place", lambda path: None)
    with closing(sqlite3.connect(db)) as writer:
        insert_games(writer, games[3:5])
        assert len(read(db)) == 5


MOVE_ARRAY = "(SELECT json_group_array({}) FROM game_moves m WHERE m.game_id = games.game_id)"
INLINE = "ALTER TABLE games ADD moves; UPDATE games SET moves = {}; DROP TABLE game_moves"
CONVERTED = "UPDATE games SET metadata_json = json_object('moves', json({})); DROP TABLE game_moves"
UNINDEXED = """
    CREATE TABLE m AS SELECT * FROM game_moves ORDER BY move_number DESC;
    DROP TABLE game_moves;
    ALTER TABLE m RENAME TO game_moves;
"""


@pytest.mark.extended
@pytest.mark.parametrize(
    "script",
    [
        INLINE.format(MOVE_ARRAY.format("json(move_json)")),
        INLINE.format(MOVE_ARRAY.format("move_json")),
        CONVERTED.format(MOVE_ARRAY.format("json(move_json)")),
        UNINDEXED,
    ],
    ids=["inline objects", "inline strings", "converted", "no index"],
)
def test_other_database_layouts_read_the_same(db, script):
    expected = read(db)
    execute(db, script)
    assert read(db) == expected


@pytest.mark.parametrize(
    ("script", "error", "message"),
    [
        ("ALTER TABLE games RENAME TO elo_ratings", UnrelatedFileError, "without games"),
        ("ALTER TABLE game_moves DROP move_json", SourceError, "consolidated"),
    ],
)
def test_unusable_database_layouts_are_explained(db, script, error, message):
    execute(db, script)
    with pytest.raises(error, match=message):
        read(db)


def test_truncated_files_are_explained(db):
    content = db.read_bytes()
    compressed = gzip.compress(content, 1)
    for damaged in (content[:50], content[:-4096], compressed[:-99], gzip.compress(content[:9999])):
        db.write_bytes(damaged)
        with pytest.raises(SourceError, match="truncated"):
            read(db)


@pytest.mark.parametrize("pragma", ["journal_mode = DELETE", "locking_mode = EXCLUSIVE"])
def test_locked_database_is_explained(db, monkeypatch, pragma):
    monkeypatch.setattr(database, "LOCK_TIMEOUT_S", 0.01)
    with closing(sqlite3.connect(db)) as writer:
        writer.executescript(f"PRAGMA {pragma}; BEGIN EXCLUSIVE; DELETE FROM games")
        with pytest.raises(SourceError, match="locked"):
            read(db)


class Trap:
    def __init__(self, path: Path) -> None:
        self.path = path

    def __reduce__(self):
        return Path.touch, (self.path,)


def test_pickles_and_npz_files_are_explained_but_never_loaded(tmp_path):
    trap = Trap(tmp_path / "unpickled")
    (tmp_path / "old.pth").write_bytes(pickle.dumps(trap, 2))
    with zipfile.ZipFile(tmp_path / "new.pt", "w") as archive:
        archive.writestr("archive/data.pkl", pickle.dumps(trap))
    np.savez(tmp_path / "samples.npz", policy_indices=np.array([trap], dtype=object))
    for name in ("old.pth", "new.pt", "samples.npz"):
        with pytest.raises(UnrelatedFileError, match="cannot be converted"):
            read(tmp_path / name)
    assert not trap.path.exists()


def test_pending_games_stay_within_the_memory_budget(games):
    game = convert(build_record(games[0]))
    rows = replace(game.packed.rows, actions=bytes(3 << 20))
    pending, held = batches.PendingBatches(), 0
    for number in range(200):
        large = ConvertedGame(
            f"config{number % 6}", False, "exact", replace(game.packed, rows=rows)
        )
        held += 1
        if batch := pending.add(large, bytes([number])):
            assert batch.size <= batches.MAX_SHARD_BYTES
            held -= len(batch.games)
        assert held * (3 << 20) <= batches.MAX_PENDING_BYTES


@pytest.mark.extended
def test_oversized_record_is_located_and_skipped(games, tmp_path):
    records = [json.dumps(build_record(game)) for game in games[:2]]
    records.insert(1, json.dumps({"note": "x" * (MAX_RECORD_BYTES + 1)}))
    (tmp_path / "lines").write_text("\n".join(records))
    with closing(sqlite3.connect(tmp_path / "database")) as connection, connection:
        connection.execute("CREATE TABLE games (board_type, num_players, metadata_json)")
        connection.executemany("INSERT INTO games VALUES ('hex8', 2, ?)", zip(records))
    for path, location in ((tmp_path / "lines", "line 2"), (tmp_path / "database", "row 2")):
        found = list(read_entries(path, detect_format(path)))
        rejected = [it.location for it in found if isinstance(it.game, RejectedGameError)]
        assert (len(found), rejected) == (3, [location])


@pytest.mark.parametrize("players", [2.0, "2"])
def test_own_record_accepts_other_spellings_of_the_player_count(games, players):
    start = trace.new_start("hex8_2p", swap=False)
    record = trace.build_record(start, [*notation(games[0])], seats=(), seed=1, resigned=None)
    assert convert(record | {"players": players}).config == "hex8_2p"
    assert reject(record | {"players": 2.5}) == "malformed"


def test_copied_database_with_a_log_is_read_without_leaving_files(games, tmp_path):
    live = write_database(tmp_path / "live", games[:1])
    copy = tmp_path / "copy"
    copy.mkdir()
    with closing(sqlite3.connect(live)) as connection:
        insert_games(connection, games[1:3])
        for suffix in ("", "-wal"):
            (copy / f"games{suffix}").write_bytes(Path(f"{live}{suffix}").read_bytes())
    before = {path: path.read_bytes() for path in copy.iterdir()}
    assert len(read(copy / "games")) == 3
    assert {path: path.read_bytes() for path in copy.iterdir()} == before


@pytest.mark.parametrize("is_quoted", [False, True])
def test_web_games_final_state_gives_the_same_shard_as_an_anonymous_record(
    games, is_quoted, tmp_path
):
    text = json.dumps(build_final_state(games[0]))
    (tmp_path / "states").write_text(json.dumps(text) if is_quoted else text)
    (game,) = read(tmp_path / "states")
    from_state = write_batch(tmp_path, [Converter(game.config).convert(game)])
    assert from_state == write_batch(tmp_path, [convert(build_record(games[0]))])


def test_web_games_lowest_level_gives_no_policy_target(games):
    state = build_final_state(games[0])
    state["players"][1] |= {"type": "ai", "aiDifficulty": 1}
    assert parse_record(decode(json.dumps(state), Record)).random_seats == {2}


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"rulesOptions": {"ringsPerPlayer": 30}}, "custom_rules"),
        ({"players": None}, "malformed"),
        ({"players": []}, "custom_rules"),
        ({"moveHistory": []}, "no_moves"),
    ],
)
def test_unusable_final_state_is_rejected(games, fields, reason):
    assert reject(build_final_state(games[0], **fields)) == reason


def test_web_games_training_export_is_named_as_the_cause(games):
    history = build_final_state(games[0])["moveHistory"]
    stored = [move for move in history if move["type"] != "move_stack"]
    record = {"boardType": "hex8", "numPlayers": 2, "moves": stored}
    assert reject(record | {"metadata": {"source": "online_game"}}) == "omitted_moves"
    assert reject(record | {"metadata": {"source": "self_play"}}) == "illegal_move"


@pytest.mark.parametrize(
    ("config", "rules", "seed", "reason"),
    [
        ("hex8_3p", {"line_length": 4}, 0, "web_line_length"),
        ("square8_4p", {"territory_threshold": 33}, 0, "web_territory"),
        ("square8_2p", {"lps_rounds": 99}, 4, "web_last_standing"),
    ],
)
def test_web_game_is_rejected_with_the_rule_that_differs(config, rules, seed, reason):
    (game,) = play_games(config, 1, seed, **rules)
    assert reject(build_final_state(game)) == reason


def test_web_game_that_stops_at_an_unclaimed_line_is_not_completed():
    (game,) = play_games("hex8_3p", 1, 0)
    line = next(at for at, text in enumerate(notation(game)) if text.startswith("process_line"))
    assert reject(build_final_state(game._replace(moves=game.moves[:line]))) == "web_line_length"


@pytest.mark.parametrize(
    ("moves", "reason"),
    [
        (["move_stack 0,1 0,2"], "web_other_stack"),
        (["move_stack 5,5 3,3", "overtaking_capture 0,1 3,1 4,1"], "web_other_stack"),
        (["move_stack 3,1 3,2"], "illegal_move"),
        (["move_stack 5,5 6,7"], "illegal_move"),
    ],
)
def test_web_game_that_moves_another_stack_has_its_own_reason(moves, reason):
    played = [(1, "place_ring 0,0 1"), (1, "move_stack 0,0 0,1")]
    played += [(2, "place_ring 3,0 1"), (2, "move_stack 3,0 3,1"), (1, "place_ring 5,5 1")]
    game = PlayedGame(Config.parse("square8_2p"), played + [(1, move) for move in moves], 1)
    assert reject(build_final_state(game)) == reason
    assert reject(build_record(game)) == "illegal_move"
