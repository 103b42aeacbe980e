"""The declared public API, and the aliases of released names."""

import importlib
import inspect
import subprocess
import sys

import pytest

import ringrift
from ringrift.old_names import NAMES


@pytest.mark.parametrize("name", ringrift.__all__)
def test_public_name_is_importable_and_documented(name):
    value = getattr(ringrift, name)
    assert value.__doc__
    if inspect.isfunction(value):
        assert "Args:" in value.__doc__


@pytest.mark.extended
@pytest.mark.parametrize("module_name", NAMES)
def test_old_names_refer_to_their_replacements(module_name):
    module = importlib.import_module(f"ringrift.{module_name}")
    for old, new in NAMES[module_name].items():
        class_name, _, attribute = old.rpartition(".")
        owner = getattr(module, class_name) if class_name else module
        location, _, name = new.rpartition(":")
        target = importlib.import_module(f"ringrift.{location}") if location else owner
        assert getattr(owner, attribute) == getattr(target, name), old


@pytest.mark.parametrize(
    ("module", "name"),
    [("train.world", "World"), ("client", "socket_of"), ("train.job", "give_way")],
)
def test_star_import_includes_old_names(module, name):
    namespace = {}
    exec(f"from ringrift.{module} import *", namespace)
    assert callable(namespace[name])


@pytest.mark.extended
def test_old_module_name_runs_with_python_m():
    script = (
        "import runpy; from ringrift.old_names import MODULES;"
        "MODULES['former'] = 'node.runtime.settings_page';"
        "runpy.run_module('ringrift.former', run_name='__main__')"
    )
    assert b"RINGRIFT_" in subprocess.check_output([sys.executable, "-c", script])


def test_subclass_can_override_a_method_under_its_old_name():
    from ringrift.train.training.learner import Learner

    class Custom(Learner):
        def judge(self):
            return super().judge

    assert Custom.__new__(Custom).validate().__func__ is Learner.validate
