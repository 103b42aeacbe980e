"""Every kind of TOML file has the same tolerance and the same limits."""

import gzip

import pytest

from ringrift.deploy.capacity.pool_file import PoolError, load_pool
from ringrift.deploy.inventory import InventoryError
from ringrift.deploy.inventory_file import load_inventory
from ringrift.settings.profile import load_settings
from ringrift.settings.schema import SettingsError

READERS = {
    "profile": (
        lambda path: load_settings(str(path), {}).node,
        SettingsError,
        '[node]\nname = "a"\nephemeral = true\n',
    ),
    "inventory": (
        lambda path: load_inventory(path, print),
        InventoryError,
        '[hosts.a]\naddress = "192.0.2.1"\nrole = "voter"\n',
    ),
    "pool": (load_pool, PoolError, 'name = "cpu"\ntarget = 1\n[slurm]\ndirectory = "jobs"\n'),
}
EDITS = {
    "no-break space": lambda text: text.replace(" =", "\u00a0=").encode(),
    "quotation mark": lambda text: text.replace('= "', "= “").replace('"\n', "”\n").encode(),
}
HOSTILE = {
    "deep key": b"a" + b".a" * 30_000 + b" = 1\n",
    "deep value": b"a = " + b"[" * 20_000,
    "decimal": b"[hosts.a]\nport = " + b"9" * 5_000,
    "hexadecimal": b"[hosts.a]\nport = [0x" + b"f" * 5_000 + b"]",
    "truncated": gzip.compress(b"a = 1\n" * 100)[:-9],
}


@pytest.mark.parametrize("kind", READERS)
def test_utf16_file_means_the_same(tmp_path, kind):
    read, _, text = READERS[kind]
    path = tmp_path / "file.toml"
    path.write_text(text)
    expected = read(path)
    path.write_bytes(text.replace("\n", "\r\n").encode("utf-16"))
    assert read(path) == expected


@pytest.mark.parametrize("character", EDITS)
@pytest.mark.parametrize("kind", READERS)
def test_edit_of_a_word_processor_is_named_with_its_line(tmp_path, kind, character):
    read, error, text = READERS[kind]
    path = tmp_path / "file.toml"
    path.write_bytes("# Büro\n".encode() + EDITS[character](text))
    with pytest.raises(error, match=rf"line [23].*{character}"):
        read(path)


@pytest.mark.parametrize("content", HOSTILE)
@pytest.mark.parametrize("kind", READERS)
def test_file_that_would_exhaust_the_parser_is_named_in_one_line(tmp_path, kind, content):
    read, error, _ = READERS[kind]
    path = tmp_path / "file.toml"
    path.write_bytes(HOSTILE[content])
    with pytest.raises(error, match=r"^[^\n]*file\.toml[^\n]{1,200}$"):
        read(path)
