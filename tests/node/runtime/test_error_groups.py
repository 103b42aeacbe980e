"""Exception groups are unwrapped without `except*`."""

import pytest
import trio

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


async def fail_during_cancellation(scope, error):
    with scope, unwrap_errors(LookupError):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.sleep_forever)
            scope.cancel()
            raise error


async def test_cancellation_overrides_a_simultaneous_expected_error():
    scope = trio.CancelScope()
    await fail_during_cancellation(scope, KeyError())
    assert scope.cancelled_caught


async def test_cancellation_does_not_hide_another_error():
    with pytest.raises(ExceptionGroup) as raised:
        await fail_during_cancellation(trio.CancelScope(), ValueError())
    assert raised.group_contains(ValueError)
