"""The aliases of moved modules fail like ordinary modules."""

import importlib

import pytest

from ringrift.moved import MODULES


@pytest.mark.extended
@pytest.mark.parametrize("old", MODULES)
def test_unknown_attribute_of_a_moved_module_raises_attribute_error(old):
    module = importlib.import_module(f"ringrift.{old}")
    with pytest.raises(AttributeError, match=f"ringrift.{old}"):
        _ = module.never_there


def test_unknown_module_raises_module_not_found():
    with pytest.raises(ModuleNotFoundError):
        importlib.import_module("ringrift.train.never_there")
