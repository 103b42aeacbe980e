"""Navigation, tables and the keys that each page offers."""

import pytest
from msgspec.structs import replace

from ringrift.tui.dashboard import queries
from ringrift.tui.dashboard.actions import ACTIONS, ACTIONS_BY_COMMAND, GLOBAL_ACTIONS
from ringrift.tui.dashboard.commands import CommandError, parse_command, suggest_commands
from ringrift.tui.dashboard.page import Route
from ringrift.tui.dashboard.screens import PAGES
from ringrift.tui.dashboard.session import RunAction
from ringrift.tui.draw.lines import Link
from ringrift.wire.details import AccessView
from tests.support.paths import ROOT
from tests.support.tui.dashboard import PureDashboard
from tests.support.tui.synthetic_cluster import SyntheticCluster, get_node_id

EVERY_TABLE = "12\rl\x1b\x1bm3\r45\r6789"


def list_names(screen):
    return [node.name for node in screen.table.entries]


def visit_tables(screen):
    for key in EVERY_TABLE:
        screen.press(key)
        for _ in list(screen.session.frame.tables):
            yield screen.table.table.name
            screen.press("\t")


@pytest.mark.extended
def test_every_table_sorts_filters_and_marks(cluster):
    screen, names = PureDashboard(cluster), set()
    for name in visit_tables(screen):
        names.add(name)
        rows = len(screen.table.table.rows)
        for _ in range(len(screen.table.table.columns) + 1 if rows else 0):
            screen.press("s", "S")
            assert len(screen.table.matching) == rows
            if screen.table.state.sort is None:
                break
        screen.press("S", "\x01")
        assert len(screen.table.marked) == rows
        screen.filter("no-such-text")
        assert not screen.table.entries
        screen.press("\x1b", *(["\x1b"] if rows else []))
        assert len(screen.table.matching) == rows and not screen.table.marked
    assert len(names) >= 18


@pytest.mark.extended
def test_no_two_keys_conflict_on_any_page(cluster):
    screen = PureDashboard(cluster)
    for _ in visit_tables(screen):
        keys = [key for binding in screen.session.list_bindings() for key in binding.keys]
        overridden = {"home", "end"} if screen.session.route.page == "games" else set()
        assert {key for key in keys if keys.count(key) > 1} == overridden


def test_every_action_is_offered_on_some_page():
    offered = {
        command for page in PAGES.values() for command in (*page.actions, *page.rare_actions)
    }
    assert offered | set(GLOBAL_ACTIONS) == ACTIONS_BY_COMMAND.keys()


def test_every_action_is_in_the_manual():
    manual = (ROOT / "docs/guides/dashboard.md").read_text(encoding="utf-8")
    rows = [line.split("|") for line in manual.splitlines() if line.startswith("| `")]
    for action in ACTIONS:
        assert any(f"`{action.key}`" in row[1] and f"`{action.command}`" in row[2] for row in rows)


def test_numbers_sort_largest_first_and_unknown_values_last(cluster):
    screen = PureDashboard(cluster, "nodes")
    for reverse in (True, False):
        screen.session.handle_click(Link("column", "GAMES/H", "nodes"))
        screen.render()
        speeds = [node.games_per_s for node in screen.table.entries]
        assert speeds == [*sorted(speeds[:5], reverse=reverse), None, None, None, None]


def test_filter_requires_all_words_and_can_exclude(cluster):
    screen = PureDashboard(cluster, "nodes")
    screen.filter("H100 ER !hammer")
    assert list_names(screen) == ["ember", "forge", "kiln", "quench"]  # "er" is in "non-voter".
    screen.press("\x1b", "f")
    assert list_names(screen) == ["tongs"]


def test_cursor_follows_its_row(cluster):
    screen = PureDashboard(cluster, "nodes")
    screen.press("j", "j")
    cluster.nodes[5] = replace(cluster.nodes[5], alive=False)
    screen.refresh()
    assert screen.table.current.name == "bellows" and screen.table.state.index == 3


def test_cursor_does_not_follow_a_job_into_the_history(cluster):
    screen = PureDashboard(cluster, "work")
    screen.press("j")
    cluster.items[1] = replace(cluster.items[1], state="completed", progress=None)
    screen.refresh()
    assert screen.table.current.state == "claimed"


def test_large_queue_folds_and_a_fold_can_be_marked_or_expanded():
    screen = PureDashboard(SyntheticCluster(items=2000, generations=1), "work")
    assert len(screen.table.entries) < 40
    while screen.table.current_fold is None:
        screen.press("j")
    hidden = len(screen.table.current_fold.rows)
    screen.press(" ", "k")
    assert len(screen.press("x").subjects) == hidden
    before = len(screen.table.entries)
    screen.press("\r")
    assert len(screen.table.entries) == before + hidden - 1


def test_action_applies_to_marked_rows_even_if_filtered_out(cluster):
    screen = PureDashboard(cluster, "nodes")
    for name in ("forge", "kiln"):
        screen.filter(name)
        screen.press(" ")
    assert screen.press("d") == RunAction(
        ACTIONS_BY_COMMAND["drain"], [get_node_id(4), get_node_id(6)]
    )
    assert len(screen.press("y").text.splitlines()) == 2


def test_only_applicable_keys_are_offered(cluster):
    screen = PureDashboard(cluster, "work")
    assert "retry" in screen.hints and not {"cancel", "drain"} & screen.hints
    screen.press("j")
    assert "cancel" in screen.hints and "retry" not in screen.hints
    assert screen.press("t") is None and screen.press("d") is None
    screen.filter("#41")
    assert "logs" not in screen.hints  # The item has never run.


def test_non_voter_offers_only_the_actions_that_it_can_forward(cluster):
    status = replace(cluster.status(), node_id=get_node_id(4))
    cluster.status = lambda: status
    assert {"drain", "elect", "revoke"} & PureDashboard(cluster, "nodes").hints == {"drain"}


@pytest.mark.extended
def test_viewer_is_offered_no_actions_or_logs(cluster):
    cluster.permissions = AccessView(role="viewer", actions=False, logs=False)
    screen = PureDashboard(cluster)
    for _ in visit_tables(screen):
        assert not screen.hints & {"logs", *(action.label for action in ACTIONS)}
        assert "press a" not in screen.text
    suggested = {each.command for each in suggest_commands("", screen.session.frame)}
    assert not suggested & {"logs", *ACTIONS_BY_COMMAND}
    with pytest.raises(CommandError, match="read-only"):
        parse_command("drain forge", screen.session.frame)


def test_problem_leads_to_its_cause_and_back(cluster):
    screen = PureDashboard(cluster, "models")
    screen.press("!", "\r")
    assert screen.session.route[:2] == ("work-item", "1")
    assert "ringrift work retry 1" in screen.text and screen.press("a").action.command == "fix"
    screen.press("!", "\r")
    assert screen.session.route[:2] == ("node", get_node_id(8)) and "fix" not in screen.hints
    cluster.troubled = False
    screen.refresh()
    assert "Resolved: tongs is unreachable" in screen.text
    screen.press("\x1b")
    assert screen.session.route == Route("overview")


def test_selected_configuration_is_shared_by_all_screens(cluster):
    cluster.troubled = False
    screen = PureDashboard(cluster)
    screen.press("j", "5")
    assert "MODELS hex8_3p" in screen.text
    screen.press("right", "4")
    assert screen.table.current.name == "hex8_4p"
    screen.press("k", "k", "\r")
    assert "MODELS hex8_2p" in screen.text


def test_new_problem_does_not_take_the_focus(cluster):
    cluster.troubled = False
    screen = PureDashboard(cluster)
    screen.press("j")
    cluster.troubled = True
    screen.refresh()
    assert screen.table.current.name == "hex8_3p"


def test_filter_selects_the_configuration_for_the_whole_screen(cluster):
    screen = PureDashboard(cluster, "learning")
    screen.filter("hex8_4p")
    assert screen.session.frame.config == "hex8_4p"


def test_result_that_cannot_be_updated_is_marked(cluster):
    screen = PureDashboard(cluster, "work")
    screen._errors[queries.WORK] = "timed out"
    screen.render()
    assert "timed out" in screen.find_line("out of date")


def test_log_viewer_follows_until_the_cursor_moves(cluster):
    screen = PureDashboard(cluster, "nodes")
    screen.press("l")
    assert screen.session.route == Route("logs", get_node_id(8)) and "following" in screen.text
    screen.press("k")
    assert "following" not in screen.text
    screen.press("G")
    assert "following" in screen.text


@pytest.mark.extended
@pytest.mark.parametrize(
    ("command", "subjects"),
    [
        ("drain forge kiln", [get_node_id(4), get_node_id(6)]),
        (f"restart {get_node_id(4)}", [get_node_id(4)]),
        ("cancel #2 3", ["2", "3"]),
        ("retry", ["1"]),
        ("pause hex8_3p", ["hex8_3p"]),
        ("set pipeline.gpu_batch_size=64", ["pipeline.gpu_batch_size"]),
        ("undo pipeline.gpu_batch_size", ["pipeline.gpu_batch_size"]),
        ("reset-all", []),
    ],
)
def test_commands_accept_names_as_displayed(cluster, command, subjects):
    frame = PureDashboard(cluster, "work").session.frame
    assert list(parse_command(command, frame).subjects) == subjects


@pytest.mark.extended
@pytest.mark.parametrize(
    "command",
    ["fly", "drain for", "drain", "undrain forge", "retry 2", "reset-all forge", "logs ²", ""],
)
def test_invalid_commands_are_rejected(cluster, command):
    with pytest.raises(CommandError):
        parse_command(command, PureDashboard(cluster, "work").session.frame)


def test_suggestions_complete_commands_and_applicable_names(cluster):
    frame = PureDashboard(cluster).session.frame
    assert [each.command for each in suggest_commands("dr", frame)] == ["drain", "undrain"]
    assert [each.command for each in suggest_commands("drain kiln f", frame)] == [
        "drain kiln forge"
    ]
    assert [each.command for each in suggest_commands("retry ", frame)] == ["retry #1"]


def test_mistyped_command_is_not_completed_to_a_dangerous_one(cluster):
    frame = PureDashboard(cluster).session.frame
    assert [each.command for each in suggest_commands("rain", frame)] == ["undrain", "train"]


def test_pause_all_selects_every_active_configuration(cluster):
    frame = PureDashboard(cluster).session.frame
    assert parse_command("pause all", frame).subjects == list(frame.data.configs)
    assert "pause all" in [each.command for each in suggest_commands("pause a", frame)]
    for typed, error in (("resume all", "does not apply"), ("rollback all", "Unknown")):
        with pytest.raises(CommandError, match=error):
            parse_command(typed, frame)
