"""The syntax of model references, and matching them against a list of models."""

import pytest
from msgspec.structs import replace

from ringrift.engine.config import CONFIGS
from ringrift.registry.errors import ModelReferenceError
from ringrift.registry.lineage import MAX_ANCESTORS, build_export_metadata
from ringrift.registry.references import (
    ModelReference,
    is_model_reference,
    parse_reference,
    select_model,
)
from ringrift.wire.views import ModelView
from tests.support import dashboard


def make_model(config: str, generation: int, prefix: str, status: str = "retired") -> ModelView:
    return replace(
        dashboard.MODELS.models[0],
        config=config,
        generation=generation,
        sha256=prefix.ljust(64, "0"),
        status=status,
    )


MODELS = [
    make_model("hex8_2p", 1, "1234a", "champion"),
    make_model("hex8_2p", 1234, "abcd1"),
    make_model("square8_3p", 1, "abcd2", "generator"),
]


def select(text: str, config: str | None = None) -> ModelView:
    return select_model(parse_reference(text, config), MODELS)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("Champion", ("champion", "champion", None)),
        ("HEX8_2P:latest", ("latest", "latest", "hex8_2p")),
        ("007", ("generation", "7", None)),
        ("gen1234", ("generation", "1234", None)),
        ("1234", ("hash", "1234", None)),
        (" AB12 ", ("hash", "ab12", None)),
        ("./champion", ("path", "./champion", None)),
        ("hex8_2p:Run:1.safetensors", ("path", "Run:1.safetensors", "hex8_2p")),
        ("١٢", ("path", "١٢", None)),
    ],
)
def test_reference_is_parsed(text: str, expected: tuple) -> None:
    assert parse_reference(text) == ModelReference(*expected)


@pytest.mark.parametrize(
    ("text", "config"),
    [("", None), ("hex8_2p:", None), ("a\0", None), ("hex9_2p:1", None), ("hex8_2p:1", "hex8_3p")],
)
def test_invalid_reference_is_rejected(text: str, config: str | None) -> None:
    with pytest.raises(ModelReferenceError):
        parse_reference(text, config)


def test_player_names_are_not_model_references() -> None:
    assert not any(map(is_model_reference, ["human", "heuristic-3", "random-1", ""]))
    assert all(map(is_model_reference, ["champion", "3", "a.safetensors", "runs/a", "hex8_2p:x"]))


def test_four_digits_are_a_hash_prefix_unless_marked_as_a_generation() -> None:
    assert select("1234") is MODELS[0]
    assert select("gen1234") is MODELS[1]
    with pytest.raises(ModelReferenceError, match="gen1235"):
        select("1235")


def test_configuration_is_needed_only_if_several_models_match() -> None:
    assert select("champion") is MODELS[0]
    assert select("abcd", "square8_3p") is select("square8_3p:1") is MODELS[2]
    for text, choice in [("1", "square8_3p:gen1"), ("latest", "hex8_2p:latest"), ("abcd", "abcd2")]:
        with pytest.raises(ModelReferenceError, match=choice):
            select(text)


@pytest.mark.parametrize(
    ("text", "hint"),
    [
        ("square8_3p:champion", "latest"),
        ("square8_3p:2", "newest is 1"),
        ("square8_3p:1234a", "is for hex8_2p"),
        ("hex8_4p:latest", "hex8_2p, square8_3p"),
    ],
)
def test_unknown_model_is_explained(text: str, hint: str) -> None:
    with pytest.raises(ModelReferenceError, match=hint):
        select(text)


def test_every_configuration_has_its_own_champion() -> None:
    models = [make_model(c.name, 1, f"{n:04x}", "champion") for n, c in enumerate(CONFIGS)]
    for model in models:
        assert select_model(parse_reference(f"{model.config}:champion"), models) is model


def test_lineage_is_limited_and_ends_at_an_unknown_ancestor() -> None:
    template = dashboard.MODELS.models[0]
    models = tuple(
        replace(template, sha256=f"{n:064x}", generation=n, parent=f"{n - 1:064x}")
        for n in range(1, MAX_ANCESTORS + 10)
    )
    view = replace(dashboard.MODELS, models=models)
    assert [it.generation for it in build_export_metadata(models[2], view).lineage] == [2, 1, None]
    assert len(build_export_metadata(models[-1], view).lineage) == MAX_ANCESTORS


def test_cpu_champion_is_the_marked_model_and_champion_keeps_its_meaning() -> None:
    large = replace(make_model("hex8_2p", 2, "b", "champion"), cpu_champion=False)
    small = replace(make_model("hex8_2p", 1, "a"), cpu_champion=True)
    assert select_model(parse_reference("hex8_2p:cpu-champion"), [small, large]) is small
    assert select_model(parse_reference("hex8_2p:champion"), [small, large]) is large
    with pytest.raises(ModelReferenceError):
        select_model(parse_reference("cpu-champion"), [large])
