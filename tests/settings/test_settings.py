"""Profile parsing, environment overrides and validation errors."""

import os
import typing
from pathlib import Path

import msgspec
import pytest

from ringrift.cluster.pipeline.cluster.expiry import compute_work_timeout_s
from ringrift.cluster.pipeline.shared import scale_search_budget
from ringrift.cluster.state.commands import AddWork
from ringrift.cluster.state.work import Kind
from ringrift.settings.profile import load_settings, sanitize_name
from ringrift.settings.schema import SECTIONS, SettingsError
from tests.support.paths import ROOT
from tools.docgen.settings import render_settings_page


def write_profile(tmp_path: Path, text: str) -> Path:
    path = tmp_path / "own.toml"
    path.write_text(text)
    return path


def load_error(path: Path | str, env: dict[str, str] | None = None) -> str:
    with pytest.raises(SettingsError) as caught:
        load_settings(path, env or {})
    assert "\n" not in str(caught.value)
    return str(caught.value)


def test_builtin_profile_loads() -> None:
    settings = load_settings("laptop", {})
    assert settings.profile == "laptop"
    assert settings.pipeline.configs == ("hex8_2p",)


def test_variables_override_profile(tmp_path: Path) -> None:
    path = write_profile(tmp_path, "[http]\nport = 1111\nsentinel_port = 2222\n")
    env = {"RINGRIFT_HTTP_PORT": "3333", "RINGRIFT_PIPELINE_CONFIGS": "hex8_2p, square8_3p"}
    settings = load_settings(path, env)
    assert settings.http.port == 3333
    assert settings.http.sentinel_port == 2222
    assert settings.pipeline.configs == ("hex8_2p", "square8_3p")


def test_unrelated_variables_are_ignored() -> None:
    assert load_settings("laptop", {"PATH": "/bin", "RING": "x"}).http.port == 8770


SAVED = '# Büro\n[node]\nlog_level = "DEBUG"\n\n[Pipeline]\nconfigs = ["Hex8_3P"]\n'


@pytest.mark.parametrize(
    "content",
    [
        SAVED.encode(),
        SAVED.encode("utf-8-sig"),
        SAVED.encode("utf-16"),
        SAVED.encode("utf-16-le"),
        SAVED.encode("latin-1"),
        SAVED.replace("\n", "\r\n").encode("utf-8-sig"),
        SAVED.replace("\n", "\r").encode(),
    ],
)
@pytest.mark.parametrize("name", ["own.toml", "OWN.TOML"])
def test_common_encodings_are_accepted(tmp_path: Path, content: bytes, name: str) -> None:
    path = tmp_path / name
    path.write_bytes(content)
    settings = load_settings(path, {})
    assert (settings.node.log_level, settings.pipeline.configs) == ("debug", ("hex8_3p",))


def test_strings_are_coerced_to_field_types(tmp_path: Path) -> None:
    text = "[worker]\nslots = '2'\nkinds = 'training'\n[peers]\ninbound = 'no'\n"
    assert "inbound" in load_error(write_profile(tmp_path, text))
    settings = load_settings(write_profile(tmp_path, text.replace("'no'", "'false'")), {})
    assert (settings.worker.slots, settings.worker.kinds) == (2, ("training",))
    assert settings.peers.inbound is False


def test_variables_accept_full_width_characters() -> None:
    env = {"RINGRIFT_HTTP_PORT": "３３３３", "RINGRIFT_WORKER_KINDS": "Training，SELFPLAY"}
    settings = load_settings("laptop", env)
    assert (settings.http.port, settings.worker.kinds) == (3333, ("training", "selfplay"))


def test_non_utf8_value_is_rejected(tmp_path: Path) -> None:
    path = tmp_path / "own.toml"
    path.write_bytes("[worker]\ncommand = ['/Büro/job']\n".encode("latin-1"))
    assert "own.toml:2: [worker] command: is not UTF-8" in load_error(path)


@pytest.mark.parametrize(
    ("host", "name"),
    [("ünit", "unit"), ("gpu_3", "gpu_3"), ("my.host", "my-host"), ("日本", "node"), ("-x", "x")],
)
def test_host_name_is_sanitized_for_command_line(host: str, name: str) -> None:
    assert sanitize_name(host) == name


@pytest.mark.extended
@pytest.mark.parametrize(
    ("text", "location", "hint"),
    [
        ("[node]\nname = 'Büro'\n", "own.toml:2", "as in 'Buro'"),
        ("[http]\nport = 1\nPORT = 2\n", "own.toml:3", "set twice"),
        ("Our profile\n[http]\nport = 1\n", "own.toml", "# comments"),
        ("[pipeline]\n\nbatchsize = 3\n", "own.toml:3", "'batch_size'"),
        ("[pipelin]\nbatch_size = 3\n", "own.toml:1", "'pipeline'"),
        ("[pipeline]\nbatch_size = 'many'\n", "own.toml:2", "batch_size: Expected `int`"),
        ("[http]\nport = 0\n", "own.toml:2", "port: Expected `int` >= 1"),
        ("[http]\nport = 8790\n", "own.toml", "sentinel_port"),
        ("pipeline = 3\n", "own.toml:1", "write [pipeline]"),
        ("[pipeline]\nconfigs = ['hex9_2p']\n", "own.toml:2", "configs"),
        ("[pipeline]\nfull_root_moves = 65\n", "own.toml", "full_root_moves"),
        ("[node]\nmemory_tiers = [60, 60, 80, 90]\n", "own.toml", "memory_tiers"),
        ("[pipeline\n", "own.toml", "invalid TOML"),
        ("x = " + "[" * 10_000, "own.toml", "nested too deeply"),
        ("[pipeline]\nconfigs = ['hex8_2p', 'hex8_2p']\n", "own.toml:2", "hex8_2p more than once"),
        ("[pipeline]\ntimeout_factor = 0.0\n", "own.toml:2", "timeout_factor"),
        (
            "[node]\nlog_level = 'loud'\n",
            "own.toml:2",
            "expected one of debug, info, warning, error",
        ),
    ],
)
def test_profile_error_gives_location_and_fix(
    tmp_path: Path, text: str, location: str, hint: str
) -> None:
    message = load_error(write_profile(tmp_path, text))
    assert location in message
    assert hint.replace("`", "") in message


@pytest.mark.parametrize(
    ("variable", "value", "hint"),
    [
        ("RINGRIFT_PIPELINE_BATCHSIZE", "3", "RINGRIFT_PIPELINE_BATCH_SIZE"),
        ("RINGRIFT_HTTP_PORT", "none", "[http] port"),
        ("RINGRIFT_WORKER_KINDS", "selfplay,dreaming", "selfplay, training, evaluation"),
        ("RINGRIFT_WORKER_KINDS", "selfplay,selfplay", "[worker] kinds"),
        ("RINGRIFT_PIPELINE_TIMEOUT_FACTOR", "1e7", "timeout_factor"),
        ("RINGRIFT_PIPELINE_FULL_CONSIDERED", "65", "must not exceed full_simulations"),
        ("RINGRIFT_HTTP_PORT", "8790", "sentinel_port: must differ from port"),
    ],
)
def test_invalid_variable_is_named_in_error(variable: str, value: str, hint: str) -> None:
    message = load_error("laptop", {variable: value})
    assert variable in message
    assert hint in message


def test_conflict_is_attributed_to_overriding_variable() -> None:
    for name, value in (("FULL_CONSIDERED", "65"), ("CHEAP_CONSIDERED", "9")):
        message = load_error("laptop", {f"RINGRIFT_PIPELINE_{name}": value})
        assert message.startswith(f"variable RINGRIFT_PIPELINE_{name}: ")


def test_root_moves_that_fit_the_released_default_budgets_are_accepted() -> None:
    variables = {
        "RINGRIFT_PIPELINE_FULL_CONSIDERED": "32",
        "RINGRIFT_PIPELINE_CHEAP_CONSIDERED": "8",
    }
    pipeline = scale_search_budget(load_settings("laptop", variables).pipeline, "hex8_2p")
    assert pipeline.full_root_moves == pipeline.full_simulations
    assert pipeline.cheap_root_moves == pipeline.cheap_simulations


def test_all_allowed_timeout_factors_give_valid_work_timeouts() -> None:
    hints = typing.get_type_hints(AddWork, include_extras=True)
    for kind in typing.get_args(Kind):
        for factor in ("1e-9", "1", "100"):
            env = {"RINGRIFT_PIPELINE_TIMEOUT_FACTOR": factor}
            allowed = load_settings("laptop", env).pipeline.timeout_factor
            for config in ("hex8_2p", "square19_4p", "hexagonal_3p"):
                seconds = compute_work_timeout_s(kind, config, allowed)
                assert msgspec.convert(seconds, hints["timeout_s"]) == seconds


def test_unknown_profile_error_lists_builtin_profiles() -> None:
    assert "laptop" in load_error("desktop")
    assert "missing.toml" in load_error("missing.toml")


def test_settings_page_is_current_and_complete() -> None:
    page = (ROOT / "docs/reference/settings.md").read_text(encoding="utf-8")
    assert page == render_settings_page()
    rows = [line for line in page.splitlines() if line.startswith("| `") and line.count("|") == 6]
    assert len(rows) == sum(len(kind.__struct_fields__) for kind in SECTIONS.values())
    assert all(row.split("|")[4].strip() for row in rows)


def test_every_setting_is_used() -> None:
    paths = [path for name in ("cluster", "node") for path in ROOT.glob(f"ringrift/{name}/**/*.py")]
    paths.append(ROOT / "ringrift/settings/directory.py")
    source = "".join(path.read_text() for path in paths if not path.name.startswith("settings"))
    fields = [field for kind in SECTIONS.values() for field in kind.__struct_fields__]
    assert [field for field in fields if f".{field}" not in source] == []


@pytest.mark.extended
@pytest.mark.parametrize("part", ["a.", '"#" . ', "'a'."])
@pytest.mark.parametrize("line", ["{}a = 1", "[{}a]", "x = {{ y = '#', {}a = 1 }}"])
def test_huge_dotted_key_is_rejected_before_parsing(tmp_path: Path, line: str, part: str) -> None:
    key = part * (800_000 // len(part.encode()))
    assert "dotted key" in load_error(write_profile(tmp_path, line.format(key)))


@pytest.mark.parametrize("quote", ["'", '"', "'''", '"""'])
def test_dots_in_strings_and_comments_are_allowed(tmp_path: Path, quote: str) -> None:
    dots = "a." * 20
    path = write_profile(tmp_path, f"# it's {dots}\nbackup.to = {quote}{dots}{quote}\n")
    assert load_settings(path, {}).backup.to == str(tmp_path / dots)


@pytest.mark.parametrize("line", ["[{}]", "node.{} = 1", "worker.slots = {}"])
def test_huge_name_or_number_gives_short_error(tmp_path: Path, line: str) -> None:
    assert len(load_error(write_profile(tmp_path, line.format("1" * 100_000)))) < 1000


@pytest.mark.parametrize("create", [os.mkfifo, Path.mkdir, lambda p: p.symlink_to(os.devnull)])
def test_special_file_is_not_reported_as_missing(tmp_path: Path, create) -> None:
    create(tmp_path / "special.toml")
    assert "not a regular file" in load_error(tmp_path / "special.toml")
    assert "not a regular file" in load_error(write_profile(tmp_path, 'extends = "special.toml"'))
