"""The previous system's variables are ignored with a warning that names the replacement."""

from ringrift.settings.legacy_variables import REPLACEMENTS, find_replacement
from ringrift.settings.profile import load_settings
from ringrift.settings.variables import (
    ENV_PREFIX,
    INTERNAL,
    PUBLIC,
    list_variable_warnings,
)

EXAMPLES = {
    ENV_PREFIX + pattern.replace("*", "X"): advice
    for patterns, advice in REPLACEMENTS.items()
    for pattern in patterns
}


def test_old_variables_neither_apply_nor_block_startup() -> None:
    assert load_settings("laptop", dict.fromkeys(EXAMPLES, "9000")) == load_settings("laptop", {})


def test_warning_has_the_name_and_advice_but_not_the_value() -> None:
    for name, advice in EXAMPLES.items():
        (warning,) = list_variable_warnings({name: "hunter2"})
        assert name in warning
        assert advice in warning
        assert "hunter2" not in warning


def test_variables_with_the_same_replacement_share_a_warning() -> None:
    env = {"RINGRIFT_MEMORY_TIER_CAUTION": "60", "RINGRIFT_MEMORY_TIER_WARNING": "70"}
    (warning,) = list_variable_warnings(env)
    assert all(name in warning for name in (*env, "RINGRIFT_NODE_MEMORY_TIERS"))


def test_no_current_variable_is_listed_as_old() -> None:
    names = [name.removeprefix(ENV_PREFIX) for name in (*PUBLIC, *INTERNAL)]
    assert [name for name in names if find_replacement(name)] == []


def test_advice_names_a_replacement_or_a_reason() -> None:
    """tests/docs/test_migration_guide.py checks that the replacements exist."""
    assert all(it.startswith(("Use `", "No replacement: ")) for it in REPLACEMENTS.values())
