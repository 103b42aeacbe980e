"""The declared public API."""

import inspect

import pytest

import ringrift


@pytest.mark.parametrize("name", ringrift.__all__)
def test_public_name_is_importable_and_documented(name):
    value = getattr(ringrift, name)
    assert value.__doc__
    if inspect.isfunction(value):
        assert "Args:" in value.__doc__
