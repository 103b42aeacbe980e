"""Each setting has one name. Stored files, variables and the state may have its former name."""

import json
import tempfile
from pathlib import Path

import pytest

from ringrift.client import RefusedError
from ringrift.settings.profile import load_settings, read_setting_origins
from ringrift.settings.schema import SECTIONS, SettingsError
from ringrift.settings.variables import list_variable_warnings, variable_name
from ringrift.wire.actions import ShareSettings
from ringrift.wire.setting_names import RENAMED
from tests.support.cli import ringrift
from tests.support.node.process import NodeProcess

OLD, NEW = "pipeline.card_batch_size", "pipeline.gpu_batch_size"
VALUES = {
    "pipeline.searches": ("hex8_2p=2", ("hex8_2p=2",)),
    "pipeline.fit_rows_share": ("0.5", 0.5),
}
each_alias = pytest.mark.parametrize(("old", "new"), RENAMED.items())


def to_variable(name: str) -> str:
    return variable_name(*name.split("."))


@each_alias
def test_profile_and_environment_accept_setting_aliases(tmp_path, old, new):
    path, (section, field) = tmp_path / "own.toml", new.split(".")
    text, value = VALUES.get(old, ("7", 7))
    assert old.split(".")[1] not in SECTIONS[section].__struct_fields__
    for name in (old, new):
        path.write_text(f'{name} = "{text}"')
        env = {to_variable(name): text}
        for settings in (load_settings(path, {}), load_settings("laptop", env)):
            assert getattr(getattr(settings, section), field) == value
        assert list(read_setting_origins(path)) == [new]
        assert list_variable_warnings(env) == []


@each_alias
def test_setting_and_alias_in_same_source_are_rejected(tmp_path, old, new):
    path = tmp_path / "own.toml"
    path.write_text(f"{old} = 7\n{new} = 7")
    with pytest.raises(SettingsError, match="set twice"):
        load_settings(path, {})
    with pytest.raises(SettingsError, match="same setting"):
        load_settings("laptop", {to_variable(old): "7", to_variable(new): "7"})


@pytest.mark.parametrize(("base", "override"), [(OLD, NEW), (NEW, OLD)])
def test_setting_can_be_overridden_through_its_alias(tmp_path, base, override):
    (tmp_path / "base.toml").write_text(f"{base} = 1")
    path = tmp_path / "own.toml"
    path.write_text(f'extends = "base.toml"\n{override} = 2')
    assert load_settings(path, {}).pipeline.gpu_batch_size == 2
    assert load_settings(path, {to_variable(base): "3"}).pipeline.gpu_batch_size == 3


def test_profile_show_has_only_current_names():
    text = ringrift("profile", "show", "cpu", "--origin").stdout
    values = json.loads(ringrift("profile", "show", "cpu", "--json").stdout)
    for old, new in RENAMED.items():
        assert new in text and old not in text
        assert new in values and old not in values


@pytest.fixture(scope="module")
def node():
    with tempfile.TemporaryDirectory(prefix="rr-") as directory:
        site = NodeProcess(Path(directory))
        site.profile.write_text(
            "worker.kinds = []\npeers.listen = '127.0.0.1'\n"
            "[discovery]\nmdns = false\ntailscale = false"
        )
        with site.client, site.running("ringrift.node"):
            site.until(lambda status: status.configs != ())
            yield site


def run_config(node, *arguments) -> str:
    result = ringrift("config", *arguments, "--data", node.data)
    assert result.returncode == 0, result.stderr
    return result.stdout


def get_stored_value(node) -> str:
    return next(each.value for each in node.client.settings().settings if each.name == NEW)


@pytest.mark.extended
@pytest.mark.parametrize("name", [OLD, NEW])
def test_config_commands_and_api_accept_setting_aliases(node, tmp_path, name):
    assert NEW in node.act(ShareSettings(values=((name, "128"),))).text
    path = tmp_path / "import.toml"
    path.write_text(f"{name} = 512")
    for arguments, value in (
        (("set", f"{name}=256"), "256"),
        (("undo", name), "128"),
        (("import", path), "512"),
        (("unset", name), "1024"),
    ):
        assert NEW in run_config(node, *arguments)
        assert get_stored_value(node) == value
    for arguments in (("show",), ("history", name)):
        text, document = run_config(node, *arguments), run_config(node, *arguments, "--json")
        assert NEW in text and OLD not in text
        assert NEW in document and OLD not in document
    audit = ringrift("audit", "--json", "--data", node.data).stdout
    assert NEW in audit and OLD not in audit
    log = b"".join(segment.read_bytes() for segment in (node.data / "log").iterdir())
    assert OLD.encode() in log and NEW.encode() not in log


@pytest.mark.extended
def test_setting_and_alias_in_same_request_are_rejected(node):
    before = get_stored_value(node)
    with pytest.raises(RefusedError, match="set twice") as caught:
        node.act(ShareSettings(values=((OLD, "8"), (NEW, "8"))))
    assert caught.value.status == 400
    for arguments in (("set", f"{OLD}=8", f"{NEW}=8"), ("unset", OLD, NEW)):
        result = ringrift("config", *arguments, "--data", node.data)
        assert result.returncode == 2 and "set twice" in result.stderr
    assert get_stored_value(node) == before
