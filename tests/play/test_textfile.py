"""Text that people hand over is read as they meant it, however it was saved or typed."""

import gzip
import io
import json
from pathlib import Path

import pytest

from ringrift.engine.terminal.textfile import (
    json_lines,
    normalize_input,
    open_text,
    read_input_lines,
)

SAVED = '{"a": "ü"}\n{"b": 2}\n'
RECORDS = [{"a": "ü"}, {"b": 2}]


def records(path: Path) -> list[object]:
    with open_text(path) as text:
        return [json.loads(line) for _, line in json_lines(text)]


@pytest.mark.parametrize(
    "content",
    [
        SAVED.encode(),
        SAVED.encode("utf-8-sig"),
        SAVED.encode("utf-16"),
        SAVED.encode("utf-16-be"),
        SAVED.encode("utf-32"),
        gzip.compress(SAVED.encode("utf-8-sig"), mtime=0),
        SAVED.replace("\n", "\r\n").encode("utf-16"),
        SAVED.replace("\n", "\r").encode(),
        f"\n  \n{SAVED}\n\n\n".encode(),
        SAVED.rstrip().encode(),
        f"Games of Friday\n\n{SAVED}".encode(),
        SAVED.replace("\n{", "\n\ufeff{").encode(),
        "\n".join(json.dumps(each, indent=2) for each in RECORDS).encode(),
    ],
)
def test_every_ordinary_way_to_save_records_is_read(tmp_path: Path, content: bytes) -> None:
    path = tmp_path / "saved"
    path.write_bytes(content)
    assert records(path) == RECORDS


def test_lines_keep_their_numbers_and_none_but_a_title_is_left_out() -> None:
    assert list(json_lines(["Title\n", "\n", "{}\n"])) == [(3, "{}")]
    assert list(json_lines(["no record\n", "nor this\n"])) == [(1, "no record"), (2, "nor this")]
    assert list(json_lines(['"cut": 1}\n', "{}\n"])) == [(1, '"cut": 1}'), (2, "{}")]
    assert list(json_lines(["{\n", '"a": 1\n'])) == [(1, '{ "a": 1')]


def test_letters_of_another_encoding_harm_only_what_has_them(tmp_path: Path) -> None:
    path = tmp_path / "saved"
    path.write_bytes("# Büro\nport = 1\n".encode("latin-1"))
    with open_text(path) as text:
        assert text.read().endswith("ro\nport = 1\n")


def test_what_other_keyboards_and_word_processors_write_is_plain() -> None:
    assert normalize_input("\ufeffplace ３，４ −1 “a”") == 'place 3,4 -1 "a"'
    assert list(read_input_lines(io.BufferedReader(io.BytesIO("b\r\n1".encode("utf-16"))))) == [  # type: ignore[arg-type]
        "b\n",
        "1",
    ]
