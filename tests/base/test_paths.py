"""The paths in a user's file start at that file, whatever the working directory."""

from pathlib import Path

import pytest

from ringrift.base.paths import expand_home
from ringrift.deploy.capacity.pool_file import PoolError, load_pool
from ringrift.deploy.inventory import InventoryError
from ringrift.deploy.inventory_file import load_inventory
from ringrift.settings.profile import load_settings
from ringrift.settings.schema import SettingsError

POOL = 'name = "gpu"\ntarget = "2"\nprofile = "{0}.toml"\nstate_directory = "{0}"\n'
SLURM = '[slurm]\ndirectory = "{0}"\nscratch = "{0}"\nprogram = "{0}"\n'
DSTACK = '[dstack]\nurl = "http://127.0.0.1:1"\n[budget]\nmax_price = 1\nhourly = 1\ntotal = 1\n'
INVENTORY = '[cluster]\nroot_key = "{0}"\n[hosts.a]\nrole = "voter"\nidentity_file = "{0}"\n'


@pytest.fixture(autouse=True)
def directories(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("home", "cwd", "files"):
        (tmp_path / name).mkdir()
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    monkeypatch.chdir(tmp_path / "cwd")


def write(name: str, text: str) -> Path:
    path = Path("../files", name)
    path.write_text(text)
    return path


@pytest.mark.parametrize(("written", "meant"), [("a b/c", "files/a b/c"), ("~/c", "home/c")])
def test_every_path_field_is_resolved(tmp_path: Path, written: str, meant: str) -> None:
    pool = load_pool(write("pool.toml", (POOL + SLURM).format(written)))
    inventory = load_inventory(write("hosts.toml", INVENTORY.format(written)), print)
    settings = load_settings(write("own.toml", f'backup.to = "{written}"'), {})
    paths = [
        pool.profile.removesuffix(".toml"),
        pool.state_directory,
        pool.slurm.directory,
        pool.slurm.scratch,
        pool.slurm.program,
        inventory.root_key,
        inventory.hosts[0].identity_file,
        settings.backup.to,
    ]
    assert all(Path(path).is_absolute() for path in paths)
    assert {Path(path).resolve() for path in paths} == {tmp_path / meant}


def test_names_urls_and_remote_paths_are_kept() -> None:
    assert load_pool(write("a.toml", (POOL + SLURM).format("ringrift"))).slurm.program == "ringrift"
    assert load_pool(write("a.toml", POOL.format("own") + DSTACK)).profile == "own.toml"
    for location in ("", "s3://bucket/prefix"):
        assert load_settings(write("a.toml", f'backup.to = "{location}"'), {}).backup.to == location
    hosts = write("hosts.toml", INVENTORY.format("key") + 'data = "~/data"')
    assert load_inventory(hosts, print).hosts[0].data == "~/data"


def test_inherited_path_starts_at_the_base_profile(tmp_path: Path) -> None:
    (tmp_path / "home/base.toml").write_text('extends = " CPU"\nbackup.to = "nas"')
    settings = load_settings(write("own.toml", 'extends = "~/base.toml"'), {})
    assert settings.backup.to == str(tmp_path / "home/nas")


def test_base_profile_is_not_searched_in_the_working_directory() -> None:
    Path("base.toml").touch()
    with pytest.raises(SettingsError, match=r"files/base\.toml does not exist"):
        load_settings(write("own.toml", 'extends = "base.toml"'), {})


def test_unknown_user_is_an_error_unless_a_file_has_that_name() -> None:
    with pytest.raises(PoolError, match="~no-such-user/a"):
        load_pool(write("pool.toml", (POOL + SLURM).format("~no-such-user/a")))
    with pytest.raises(InventoryError, match="~no-such-user/a"):
        load_inventory(write("hosts.toml", INVENTORY.format("~no-such-user/a")), print)
    Path("~$games.jsonl").touch()
    assert expand_home("~$games.jsonl") == "~$games.jsonl"
