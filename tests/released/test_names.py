"""Python names released in 64d2d05 remain importable with compatible signatures."""

import importlib
from pathlib import Path

import pytest

from ringrift.moved import MODULES
from tests.support.released.names import is_missing

# module:name or module:name(parameter,…), below `ringrift`
RELEASED = Path(__file__).with_name("names.txt").read_text().split()


def test_released_names_accept_their_original_parameters():
    assert [line for line in RELEASED if is_missing(line)] == []


@pytest.mark.parametrize("old", MODULES)
def test_unknown_attribute_of_a_moved_module_raises_attribute_error(old):
    module = importlib.import_module(f"ringrift.{old}")
    with pytest.raises(AttributeError, match=f"ringrift.{old}"):
        _ = module.never_there


def test_unknown_module_raises_module_not_found():
    with pytest.raises(ModuleNotFoundError):
        importlib.import_module("ringrift.train.never_there")
