"""Programs written against 64d2d05 still find what they import, wherever it lives now."""

import importlib
import inspect
from pathlib import Path

import pytest

from ringrift.moved import MODULES

# module:name or module:name(parameter,…), below `ringrift`
RELEASED = Path(__file__).with_name("names.txt").read_text().split()


def missing(line: str) -> bool:
    module, _, rest = line.partition(":")
    path, _, given = rest.partition("(")
    thing = importlib.import_module(f"ringrift.{module}")
    for part in path.split("."):
        if not hasattr(thing, part):
            return True
        thing = getattr(thing, part)
    wanted = [name for name in given.rstrip(")").split(",") if name]
    if not given or not callable(thing):
        return False
    taken = inspect.signature(getattr(thing, "py_func", thing)).parameters
    anything = any(each.kind is each.VAR_KEYWORD for each in taken.values())
    needed = {
        name
        for name, each in taken.items()
        if each.default is each.empty and each.kind not in (each.VAR_KEYWORD, each.VAR_POSITIONAL)
    }
    lost = not anything and any(name not in taken for name in wanted)
    return lost or not needed <= {"self", *wanted}


def test_every_released_name_takes_what_it_took():
    assert [line for line in RELEASED if missing(line)] == []


@pytest.mark.parametrize("old", MODULES)
def test_a_moved_module_says_which_name_it_never_had(old):
    module = importlib.import_module(f"ringrift.{old}")
    with pytest.raises(AttributeError, match=f"ringrift.{old}"):
        _ = module.never_there


def test_a_module_that_never_was_is_still_unknown():
    with pytest.raises(ModuleNotFoundError):
        importlib.import_module("ringrift.train.never_there")
