"""`ringrift work`, `pause` and `resume`."""

import re
import sys
from typing import Annotated, Literal

from cyclopts import App, Parameter

from ringrift.cli.submit import (
    ConfigName,
    parse_config_name,
    parse_hash_prefix,
    submit_action,
)
from ringrift.cli.target import (
    LOCAL_NODE,
    AsJson,
    Target,
    fail,
    number,
    open_client,
    print_json,
)
from ringrift.wire import actions
from ringrift.wire.views import WorkView

work = App(name="work")

ItemId = Annotated[str, Parameter(help="Work item IDs, such as 9 or '#9'.")]


@work.command(name="list")
def list_work(
    *,
    state: Annotated[
        Literal["pending", "claimed", "completed", "failed", "cancelled"] | None,
        Parameter(help="Only items in this state."),
    ] = None,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Show what is worked on, what waits, and what ended last."""
    with open_client(target) as client:
        status = client.status()
    items = [item for item in status.work if state in (None, item.state)]
    if as_json:
        print_json(items)
        return
    for item in items:
        print(_line(item))
    counts = ", ".join(f"{count} {name}" for name, count in status.work_counts.items() if count)
    print(f"{counts or 'nothing'} in the queue", file=sys.stderr)


@work.command
def add(
    config: ConfigName,
    /,
    *,
    kind: Annotated[
        Literal["selfplay", "training", "evaluation"], Parameter(help="What to queue.")
    ] = "selfplay",
    games: Annotated[
        int | None, number("Of selfplay: how many games; 64 when not given.", 1, 100_000)
    ] = None,
    against: Annotated[
        str | None,
        Parameter(
            help="Of evaluation: the opponent, a baseline or a network's hash; heuristic-3 when "
            "not given."
        ),
    ] = None,
    model: Annotated[
        str | None, Parameter(help="Of evaluation: a network's hash; the champion when not given.")
    ] = None,
    openings: Annotated[
        int | None,
        number(
            "Of evaluation: how many, each played in all rotations; as many as usual if none.",
            20,
            10_000,
        ),
    ] = None,
    priority: Annotated[
        int | None, number("0 to 1000, higher first; that of its kind when not given.", 0, 1_000)
    ] = None,
    node: Annotated[
        str | None, Parameter(help="Only this node may claim it.", allow_leading_hyphen=True)
    ] = None,
    target: Target = LOCAL_NODE,
) -> None:
    """Queue selfplay, a fit that is not due yet, or a match."""
    name = parse_config_name(config)
    for option, value, of in (
        ("--games", games, "selfplay"),
        ("--against", against, "evaluation"),
        ("--model", model, "evaluation"),
        ("--openings", openings, "evaluation"),
    ):
        if value is not None and kind != of:
            fail(f"{option} is only for --kind {of}, and this is {kind}.", 2)
    match kind:
        case "selfplay":
            asked = actions.AddSelfplay(
                config=name, games=games or 64, priority=priority, node=node
            )
        case "training":
            asked = actions.AddTraining(config=name, priority=priority, node=node)
        case "evaluation":
            asked = actions.AddEvaluation(
                config=name, opponent=_player(against or "heuristic-3"), openings=openings,
                model=None if model is None else parse_hash_prefix(model), priority=priority, node=node,
            )  # fmt: skip
    submit_action(target, asked)


def _player(given: str) -> str:
    """An opponent as the node takes it: the name of a baseline, or digits of a hash."""
    from ringrift.engine.baselines import BASELINES

    return (
        given
        if given in BASELINES
        else parse_hash_prefix(given, "opponent", f", or one of {', '.join(BASELINES)}")
    )


@work.command
def cancel(*items: ItemId, target: Target = LOCAL_NODE) -> None:
    """Cancel pending or running work items."""
    for item in _item_ids(items):
        submit_action(target, actions.CancelWork(item=item))


@work.command
def retry(*items: ItemId, target: Target = LOCAL_NODE) -> None:
    """Requeue failed or cancelled work items."""
    for item in _item_ids(items):
        submit_action(target, actions.RetryWork(item=item))


def _item_ids(given: tuple[str, ...]) -> list[int]:
    if not given:
        fail("Expected a work item ID, such as 9. An unquoted #9 starts a shell comment", 2)
    for text in given:
        if not re.fullmatch(r"#?0*[1-9][0-9]{0,15}", text.strip()):
            fail(f"Invalid work item ID {text!r}: expected a positive number, such as 9", 2)
    return [int(text.strip().removeprefix("#")) for text in given]


def _line(item: WorkView) -> str:
    said = item.progress
    progress = f"{said.done}/{said.total} {said.unit}" if said is not None else item.error or ""
    where = item.node or (f"for {item.target}" if item.target else "")
    return (
        f"#{item.id:<6} {item.state:<10} {item.kind:<10} {item.config:<13} {where:<20} "
        f"{item.summary}  {progress}"
    ).rstrip()


def pause(config: ConfigName, /, *, target: Target = LOCAL_NODE) -> None:
    """Make no new work for a configuration; running items finish."""
    submit_action(target, actions.SetConfigMode(config=parse_config_name(config), mode="paused"))


def resume(config: ConfigName, /, *, target: Target = LOCAL_NODE) -> None:
    """Make work for a paused configuration again."""
    submit_action(target, actions.SetConfigMode(config=parse_config_name(config), mode="active"))
