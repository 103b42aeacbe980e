"""Thread safety of msgspec decoder creation."""

import re
import subprocess
import sys

import pytest

from tests.support.paths import ROOT

# Eight threads decode 200 new types while the interpreter switches threads as often as possible.
SCRIPT = """
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import msgspec

from ringrift.wire.decoding import convert, json_decoder, msgpack_decoder

TYPES = 200
sys.setswitchinterval(1e-6)
rows = {
    f"f{i}": msgspec.defstruct(f"Row{i}", [("a", int), ("b", list[dict[str, int]] | None, None)])
    for i in range(TYPES)
}
Table = msgspec.defstruct("Table", [(name, list[row]) for name, row in rows.items()])
value = {name: [{"a": 1, "b": [{"x": 1}]}] for name in rows}
as_json, as_msgpack = msgspec.json.encode(value), msgspec.msgpack.encode(value)
codecs = {
    "json": lambda: json_decoder(Table).decode(as_json),
    "msgpack": lambda: msgpack_decoder(Table).decode(as_msgpack),
    "convert": lambda: convert(value, Table),
    "mixed": lambda: None,
}
codecs["mixed"] = lambda: [codecs[name]() for name in ("msgpack", "json", "convert")][0]


def decode(thread):
    time.sleep(thread * 0.0003)
    return codecs[sys.argv[1]]()


with ThreadPoolExecutor(8) as pool:
    tables = list(pool.map(decode, range(8)))
assert all(table == tables[0] for table in tables) and tables[0].f7[0].b == [{"x": 1}]
"""


@pytest.mark.extended
@pytest.mark.parametrize("codec", ["json", "msgpack", "convert", "mixed"])
def test_concurrent_first_use_of_a_type_is_safe(codec: str) -> None:
    done = subprocess.run([sys.executable, "-c", SCRIPT, codec], capture_output=True, check=False)
    assert done.returncode == 0, done


def test_decoders_are_created_only_in_decoding_module() -> None:
    pattern = re.compile(r"msgspec\.(\w+\.Decoder\(|convert\(|\w+\.decode\([^\n]*\btype=)")
    found = [
        f"{path.relative_to(ROOT)}: {line.strip()}"
        for path in sorted((ROOT / "ringrift").rglob("*.py"))
        for line in path.read_text().splitlines()
        if pattern.search(line) and path.name != "decoding.py"
    ]
    assert not found
