"""Decoding and normalization of user-supplied text."""

import gzip
import io
import json
from pathlib import Path

import pytest

from ringrift.base.text import (
    json_lines,
    normalize_input,
    open_text,
    read_input_lines,
    read_text,
)

SAVED = '{"a": "ü"}\n{"b": 2}\n'
RECORDS = [{"a": "ü"}, {"b": 2}]


def read_records(path: Path) -> list[object]:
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
        json.dumps(RECORDS, indent=2).encode(),
        json.dumps(RECORDS, indent="\t").replace("\n", "\r\n").encode("utf-16"),
        '[\n{"a": "ü"},\n{"b": 2}\n]'.encode(),
    ],
)
def test_common_encodings_and_layouts_are_accepted(tmp_path: Path, content: bytes) -> None:
    path = tmp_path / "saved"
    path.write_bytes(content)
    assert read_records(path) == RECORDS


def test_json_lines_preserves_line_numbers_and_skips_only_a_title() -> None:
    assert list(json_lines(["Title\n", "\n", "{}\n"])) == [(3, "{}")]
    assert list(json_lines(["no record\n", "nor this\n"])) == [(1, "no record"), (2, "nor this")]
    assert list(json_lines(['"cut": 1}\n', "{}\n"])) == [(1, '"cut": 1}'), (2, "{}")]
    assert list(json_lines(["{\n", '"a": 1\n'])) == [(1, '{ "a": 1')]


def test_undecodable_bytes_do_not_affect_other_lines(tmp_path: Path) -> None:
    path = tmp_path / "saved"
    path.write_bytes("# Büro\nport = 1\n".encode("latin-1"))
    with open_text(path) as text:
        assert text.read().endswith("ro\nport = 1\n")


def test_typographic_and_full_width_input_is_normalized() -> None:
    assert normalize_input("\ufeffplace ３，４ −1 “a”") == 'place 3,4 -1 "a"'
    assert list(read_input_lines(io.BufferedReader(io.BytesIO("b\r\n1".encode("utf-16"))))) == [  # type: ignore[arg-type]
        "b\n",
        "1",
    ]


def test_nested_objects_do_not_end_an_array_element() -> None:
    records = [{"steps": [{"m": 1}, {"m": 2}], "rules": {"swap": True}}, {"b": 2}]
    found = list(json_lines(json.dumps(records, indent=2).splitlines(keepends=True)))
    assert [(line, json.loads(text)) for line, text in found] == [(2, records[0]), (15, records[1])]


@pytest.mark.parametrize("read", [read_records, lambda path: read_text(path, 100)])
def test_code_fence_is_named(tmp_path: Path, read) -> None:
    (tmp_path / "pasted").write_text(f"\n```json\n{SAVED}```\n")
    with pytest.raises(OSError, match="Markdown code fence"):
        read(tmp_path / "pasted")
