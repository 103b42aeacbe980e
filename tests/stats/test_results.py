"""Storing match results and verifying their summaries."""

from pathlib import Path

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from ringrift.stats.rating import Match, fit_ratings
from ringrift.stats.results import (
    RatedPlayer,
    RawMatch,
    ResultsError,
    build_raw_match,
    compare,
    read_folder,
    read_raw,
    read_summary,
    search_hash,
    summarize,
    write_summary,
)
from ringrift.wire.job import EvaluationDone
from tests.support.results import append_raw

SEARCH = {"simulations": 64, "considered": 16, "c_scale": 1.0}
MODEL = RatedPlayer("hex8_2p", "ab" * 32, search_hash(SEARCH))
NEWER_MODEL = RatedPlayer("hex8_2p", "cd" * 32, search_hash(SEARCH))
ANCHOR = RatedPlayer("hex8_2p", "heuristic-2")


def make_match(
    lone: RatedPlayer, others: RatedPlayer, blocks: list[int], *, early: bool = False, salt: int = 0
) -> RawMatch:
    numbers = range(salt, salt + len(blocks))
    return RawMatch(
        lone=lone.text,
        others=others.text,
        searches={search_hash(SEARCH): dict(SEARCH)},
        seed="run-1",
        first_opening=salt,
        judge=None,
        openings=tuple(f"{n:016x}" for n in numbers),
        blocks=tuple(blocks),
        finals=tuple((f"{2 * n:016x}", f"{2 * n + 1:016x}") for n in numbers),
        early=early,
        commit="8737712",
        seconds=12.5,
    )


MATCHES = [
    make_match(MODEL, ANCHOR, [2, 1, 2, 2, 1, 0, 2, 2]),
    make_match(NEWER_MODEL, MODEL, [1, 1, 2, 1, 2, 1, 1, 2], salt=100),
    make_match(NEWER_MODEL, MODEL, [2, 2, 2, 2], early=True, salt=200),
]


def test_results_file_round_trip(tmp_path: Path):
    path = tmp_path / "deep" / "matches.jsonl"
    for match in MATCHES:
        append_raw(path, match)
    assert read_raw(path) == MATCHES
    assert read_folder(tmp_path) == {"deep/matches.jsonl": MATCHES}


def test_duplicate_games_are_rejected():
    again = make_match(MODEL, ANCHOR, [2, 1, 2, 2], salt=6)
    with pytest.raises(ResultsError, match=r"b.jsonl, line 1, repeats games from a.jsonl, line 1"):
        summarize({"a.jsonl": MATCHES, "b.jsonl": [again]}, "heuristic-2")
    swapped = msgspec.structs.replace(again, lone=again.others, others=again.lone, judge="a" * 64)
    with pytest.raises(ResultsError, match="repeats games"):
        summarize({"a.jsonl": MATCHES, "b.jsonl": [swapped]}, "heuristic-2")


@pytest.mark.extended
@settings(derandomize=True, deadline=None)
@given(st.lists(st.integers(0, 2), min_size=1, max_size=30), st.booleans())
def test_match_json_round_trip(blocks: list[int], early: bool):
    match = make_match(MODEL, ANCHOR, blocks, early=early)
    assert msgspec.json.decode(msgspec.json.encode(match), type=RawMatch) == match


def test_summary_has_scores_ratings_and_comparisons():
    summary = summarize({"matches.jsonl": MATCHES}, "heuristic-2")
    first = summary.matches[0]
    assert (first.games, first.first_places, first.score) == (16, 12, 0.75)
    assert first.low < 0.75 < first.high
    assert (first.distinct_openings, first.distinct_games, first.invalid) == (8, 16, None)
    rated = fit_ratings(
        [Match.from_histogram(m.lone, m.others, m.score.histogram) for m in MATCHES], ANCHOR.text
    )
    for player in (MODEL, NEWER_MODEL):
        assert summary.ratings["hex8_2p"][player.text].elo == rated[player.text].elo
    headline = summary.headlines[1]
    assert (headline.a, headline.b, headline.games) == (NEWER_MODEL.text, MODEL.text, 16)


def test_invalid_match_is_listed_but_not_rated():
    alike = msgspec.structs.replace(MATCHES[0], finals=(MATCHES[0].finals[0],) * 8)
    summary = summarize({"matches.jsonl": [alike]}, "heuristic-2")
    assert summary.matches[0].invalid == "2 of 16 games are distinct; 90% are required"
    assert list(summary.ratings["hex8_2p"]) == [ANCHOR.text]
    assert summary.headlines == ()


def test_compare_identifies_wrong_values(tmp_path: Path):
    computed = summarize({"matches.jsonl": MATCHES}, "heuristic-2")
    write_summary(tmp_path / "summary.json", computed)
    stated = read_summary(tmp_path / "summary.json")
    assert all(metric.equal for metric in compare(stated, computed))
    better = msgspec.structs.replace(stated.matches[0], score=0.8)
    wrong = msgspec.structs.replace(stated, matches=(better, *stated.matches[1:]))
    (metric,) = [metric for metric in compare(wrong, computed) if not metric.equal]
    assert (metric.path, metric.stated, metric.computed) == ("matches[0].score", 0.8, 0.75)
    short = msgspec.structs.replace(stated, matches=stated.matches[:2])
    missing = [metric.path for metric in compare(short, computed) if not metric.equal]
    assert "matches[2].lone" in missing


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"others": MODEL.text}, "same configuration"),
        ({"others": "hex8_3p/random-1/none"}, "same configuration"),
        ({"searches": {}}, "searches must contain"),
        ({"blocks": (1, 1)}, "one entry per opening"),
        ({"finals": (*MATCHES[0].finals[:7], ("0" * 16,))}, "finals must have 2 games"),
        ({"blocks": (3, *MATCHES[0].blocks[1:])}, "got 3"),
        ({"openings": ("zz",) * 8}, r"\$.openings"),
        ({"version": 3}, r"\$.version"),
    ],
)
def test_invalid_record_error_gives_line_number(
    changes: dict[str, object], message: str, tmp_path: Path
):
    path = tmp_path / "matches.jsonl"
    append_raw(path, MATCHES[0])
    broken = {**msgspec.to_builtins(MATCHES[0]), **changes}
    path.write_bytes(path.read_bytes() + msgspec.json.encode(broken) + b"\n")
    with pytest.raises(ResultsError, match=f"matches.jsonl, line 2: .*{message}"):
        read_raw(path)


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-16-le"])
def test_editor_encodings_and_line_endings_are_accepted(tmp_path: Path, encoding: str):
    lines = [msgspec.json.encode(match).decode() for match in MATCHES]
    text = "Matches of Friday\r\n" + "\r\n\r\n".join(lines)
    (tmp_path / "Matches.JSONL").write_bytes(text.encode(encoding))
    assert read_folder(tmp_path) == {"Matches.JSONL": MATCHES}


def test_append_adds_missing_final_newline(tmp_path: Path):
    path = tmp_path / "matches.jsonl"
    path.write_bytes(msgspec.json.encode(MATCHES[0]))
    append_raw(path, MATCHES[1])
    assert read_raw(path) == MATCHES[:2]


def test_append_to_utf16_file_is_rejected(tmp_path: Path):
    path = tmp_path / "matches.jsonl"
    path.write_bytes((msgspec.json.encode(MATCHES[0]).decode() + "\n").encode("utf-16"))
    with pytest.raises(ResultsError, match="Save it as UTF-8"):
        append_raw(path, MATCHES[1])
    assert read_raw(path) == MATCHES[:1]


def test_truncated_line_blocks_read_and_append(tmp_path: Path):
    path = tmp_path / "matches.jsonl"
    append_raw(path, MATCHES[0])
    path.write_bytes(path.read_bytes() + b'{"lone": "hex8')
    with pytest.raises(ResultsError, match="line 2"):
        read_raw(path)
    with pytest.raises(ResultsError, match="truncated line"):
        append_raw(path, MATCHES[1])


def test_job_result_converts_to_raw_match():
    done = EvaluationDone(
        opponent="heuristic-2",
        blocks=(1, 2),
        rotations=2,
        distinct_openings=2,
        distinct_games=4,
        seconds=3.0,
        first_opening=40,
        openings=("0" * 16, "1" * 16),
        finals=(("2" * 16, "3" * 16), ("4" * 16, "5" * 16)),
    )
    match = build_raw_match(
        done, MODEL, ANCHOR, {search_hash(SEARCH): SEARCH}, seed="s", judge=None, commit="c"
    )
    assert (match.blocks, match.first_opening, match.early) == ((1, 2), 40, False)
    assert match.score.distinct_games == 4
