"""Which model serves each game configuration, and when it is replaced."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from ringrift.engine.config import CONFIGS
from ringrift.registry.errors import ModelReferenceError, ModelUnavailableError
from ringrift.registry.references import parse_reference
from ringrift.registry.registry import ResolvedModel
from ringrift.serve.follower import FIRST_RETRY_DELAY_S, MAX_INITIAL_ATTEMPTS, ModelFollower


class FakeRegistry:
    """A cluster with the champions in `champions`, or an unreachable one if that is an error."""

    def __init__(self, champions):
        self.champions = champions

    def find_all(self, reference, *, live_only=False):
        if isinstance(self.champions, Exception):
            raise self.champions
        return {
            config: SimpleNamespace(sha256=sha256)
            for config, sha256 in self.champions.items()
            if reference.config in (None, config)
        }

    def find(self, reference, config):
        raise ModelReferenceError("no champion yet")

    def resolve(self, text, config):
        reference = parse_reference(text, config)
        config = reference.config or "hex8_2p"
        sha256 = self.champions[config] if reference.kind == "champion" else reference.value
        return ResolvedModel(Path(__file__), sha256, config, None, None)


def ignore(model):
    pass


def start(registry, *references, config=None):
    follower = ModelFollower(registry, references, config)
    follower.load_all(ignore)
    return follower


def list_served(follower):
    return {status.model.config: status.model.sha256 for status in follower.describe()}


def test_follower_keeps_the_last_usable_model():
    registry, loaded = FakeRegistry({"hex8_2p": "a"}), []

    def load(resolved):
        loaded.append(resolved.sha256)
        if resolved.sha256 == "damaged":
            raise ModelReferenceError("damaged")

    follower = start(registry, "champion")
    for champions, served, has_error in (
        ({"hex8_2p": "b"}, "b", False),
        (ModelUnavailableError("not running"), "b", True),
        ({}, "b", True),
        ({"hex8_2p": "damaged"}, "b", True),
        ({"hex8_2p": "damaged"}, "b", True),
        ({"hex8_2p": "a", "hex8_3p": "c"}, "a", False),
    ):
        registry.champions = champions
        follower.refresh(load)
        (status,) = follower.describe()
        assert (status.model.sha256, status.error is not None) == (served, has_error)
        assert status.stale == has_error
    assert loaded == ["b", "damaged", "a"]


@pytest.mark.parametrize("references", [("champion", "builtin"), ("builtin", "champion")])
def test_builtin_models_serve_each_configuration_until_it_has_a_champion(references):
    registry = FakeRegistry({"hex8_2p": "a"})
    follower = start(registry, *references)
    expected = {config.name: "builtin" for config in CONFIGS} | {"hex8_2p": "a"}
    assert list_served(follower) == expected
    registry.champions = {"hex8_2p": "a", "square19_3p": "b"}
    follower.refresh(ignore)
    assert list_served(follower) == expected | {"square19_3p": "b"}
    assert [status.error for status in follower.describe()] == [None] * 12


def test_builtin_model_replaces_a_rolled_back_first_champion():
    registry, loaded = FakeRegistry({"hex8_2p": "a"}), []
    follower = start(registry, "champion", "builtin")
    for champions in (ModelUnavailableError("not running"), {"hex8_2p": "a"}, {}, {}):
        registry.champions = champions
        follower.refresh(loaded.append)
    assert [model.sha256 for model in loaded] == ["builtin"]
    assert not any(status.stale for status in follower.describe())
    registry.champions = {"hex8_2p": "a"}
    follower.refresh(ignore)
    assert list_served(follower)["hex8_2p"] == "a"


def test_builtin_models_serve_while_the_node_is_unreachable():
    registry = FakeRegistry(ModelUnavailableError("not running"))
    follower = start(registry, "champion", "builtin")
    follower.refresh(ignore)
    assert {status.error for status in follower.describe()} == {"not running"}
    registry.champions = {"hex8_2p": "a"}
    follower.refresh(ignore)
    assert list_served(follower)["hex8_2p"] == "a"


def test_named_configuration_takes_precedence():
    registry = FakeRegistry({"hex8_2p": "a", "hex8_3p": "b"})
    assert list_served(start(registry, "champion")) == registry.champions
    follower = start(registry, "champion", "hex8_3p:builtin")
    follower.refresh(ignore)
    assert list_served(follower) == {"hex8_2p": "a", "hex8_3p": "builtin"}
    assert list_served(start(registry, "builtin", config="hex8_4p")) == {"hex8_4p": "builtin"}


@pytest.mark.parametrize(
    "references", [("hex8_2p:builtin", "hex8_2p:12"), ("champion", "latest"), ("champion",)]
)
def test_conflicting_or_missing_models_are_refused(references):
    with pytest.raises(ModelReferenceError):
        start(FakeRegistry({}), *references)


def test_model_whose_worker_failed_is_retried_with_backoff():
    registry, attempts = FakeRegistry({"hex8_2p": "a"}), []
    now = 0
    follower = ModelFollower(registry, ["champion"], None, lambda: now)
    follower.load_all(ignore)

    def load(model):
        assert follower.describe()[0].stale
        attempts.append(now / FIRST_RETRY_DELAY_S)
        if len(attempts) < 4:
            raise ModelUnavailableError("killed")

    registry.champions = {"hex8_2p": "b"}
    while now < 100:
        follower.refresh(load)
        assert follower.describe()[0].stale == (list_served(follower) != registry.champions)
        now += 1
    assert (attempts, list_served(follower)) == ([0, 1, 3, 7], registry.champions)


def test_initial_model_is_retried_a_few_times():
    attempts = []

    def load(model):
        attempts.append(model)
        raise ModelUnavailableError("killed")

    with pytest.raises(ModelUnavailableError):
        ModelFollower(FakeRegistry({"hex8_2p": "a"}), ["champion"], None).load_all(load)
    assert len(attempts) == MAX_INITIAL_ATTEMPTS
