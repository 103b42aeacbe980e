"""Exception groups are unwrapped without `except*`."""

import pytest

from ringrift.node.runtime.error_groups import unwrap_errors


def test_nested_group_of_one_type_becomes_its_first_error():
    first = KeyError("first")
    with pytest.raises(KeyError) as raised, unwrap_errors(LookupError):
        raise ExceptionGroup("outer", [ExceptionGroup("inner", [first]), IndexError()])
    assert raised.value is first


def test_group_with_another_error_is_not_changed():
    group = ExceptionGroup("mixed", [KeyError(), ValueError()])
    with pytest.raises(ExceptionGroup) as raised, unwrap_errors(LookupError):
        raise group
    assert raised.value is group
