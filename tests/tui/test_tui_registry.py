"""Every action is reachable and documented, and requires confirmation if it changes state."""

from pathlib import Path

import pytest

from ringrift.tui.actions import ACTIONS, BY_VERB, Action, Subject, allowed, found, key_name
from ringrift.tui.app import Dashboard
from ringrift.tui.bars import shown
from ringrift.tui.listing import ListingView
from ringrift.wire.actions import TransferLeadership

EXAMPLE = {
    "node": "n-6f3a",
    "voter": "n-6f3a",
    "member": "n-6f3a",
    "config": "hex8_2p",
    "work": "61",
    "network": "hex8_2p",
    "measured": "ab12",
    "champion": "hex8_2p",
    "setting": "pipeline.batch_size",
    "changed": "pipeline.batch_size",
    "circuit": "n-6f3a",
    "circuits": "n-6f3a",
    "loop": "velocity",
    "problem": "work_failed: hex8_2p is not trained",
}
VALUES = dict.fromkeys(("problem", "measured"), '{"action":"retry_work","item":57}')


def test_commands_and_keys_are_unique() -> None:
    assert len({action.verb for action in ACTIONS}) == len(ACTIONS)
    assert len({action.key for action in ACTIONS}) == len(ACTIONS)


@pytest.mark.parametrize("action", ACTIONS, ids=lambda action: action.verb)
def test_every_action_is_fully_defined(action: Action) -> None:
    assert action.description.endswith(".")
    if action.request is None:
        assert callable(getattr(Dashboard, f"do_{action.verb}"))
        assert not action.confirm
    else:
        assert "{target}" in action.confirm
        assert (
            action.request(Subject(EXAMPLE[action.target], "", VALUES.get(action.target, "ab12")))
            is not None
        )
        assert action.danger or not action.typed


@pytest.mark.parametrize("action", ACTIONS, ids=lambda action: action.verb)
def test_every_action_has_a_key_binding(action: Action) -> None:
    bound = {binding.action for binding in Dashboard.BINDINGS if hasattr(binding, "action")}
    assert f"run('{action.verb}')" in bound


@pytest.mark.parametrize("action", ACTIONS, ids=lambda action: action.verb)
def test_each_action_is_in_the_manual(action: Action) -> None:
    manual = Path(__file__).parents[2] / "docs/guides/dashboard.md"
    line = f"| `{key_name(action)}` | {action.title} | {action.description} |"
    assert line in manual.read_text(encoding="utf-8").splitlines()


def test_read_only_mode_hides_mutating_actions() -> None:
    kept = [action.verb for action in ACTIONS if allowed(action, readonly=True)]
    assert "drain" not in kept and "models" in kept
    assert all(BY_VERB[verb].request is None for verb in kept)


def test_palette_prefers_exact_command_match() -> None:
    assert found("drain", readonly=False)[0].verb == "drain"
    assert [a.verb for a in found("re", readonly=False)][:2] == ["restart", "resume"]
    assert found("reset anvil", readonly=False)[0].verb == "reset"
    assert found("reset all", readonly=False)[0].verb == "reset-all"
    assert found("drain", readonly=True) == []
    assert found("zzz", readonly=False) == []


def test_action_keys_do_not_conflict_with_list_navigation() -> None:
    moving = {key for binding in ListingView.BINDINGS for key in binding.key.split(",")}
    assert moving.isdisjoint(action.key for action in ACTIONS)


def test_leadership_transfer_defaults_to_any_voter() -> None:
    elect = BY_VERB["elect"].request
    assert elect is not None
    assert elect(Subject("", "")) == TransferLeadership(to=None)
    assert elect(Subject("n-22c4", "bellows")) == TransferLeadership(to="n-22c4")


def test_members_screen_offers_member_actions() -> None:
    offered = {action.verb for action in shown(80, readonly=False, screen="members")}
    assert offered >= {"help", "elect", "voter", "node", "revoke", "quit"}
    assert "elect" not in {a.verb for a in shown(200, readonly=True, screen="members")}


def test_a_narrow_footer_keeps_help_and_quit() -> None:
    assert [a.verb for a in shown(16, readonly=False)] == ["help", "quit"]
    assert len(shown(260, readonly=False)) == sum(1 for a in ACTIONS if a.footer)
    assert key_name(BY_VERB["help"]) == "?"
