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
from ringrift.wire.work_kinds import Kind

work = App(name="work")

ItemId = Annotated[str, Parameter(help="Work item IDs, such as 9 or '#9'.")]


@work.command(name="list")
def list_work(
    *,
    state: Annotated[
        Literal["pending", "claimed", "completed", "failed", "cancelled"] | None,
        Parameter(help="Show only items in this state."),
    ] = None,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """List running, pending and recently finished work items."""
    with open_client(target) as client:
        status = client.status()
    items = [item for item in status.work if state in (None, item.state)]
    if as_json:
        print_json(items)
        return
    for item in items:
        print(_format_item(item))
    counts = ", ".join(f"{count} {name}" for name, count in status.work_counts.items() if count)
    print(f"{counts or 'nothing'} in the queue", file=sys.stderr)


@work.command
def add(
    config: ConfigName,
    /,
    *,
    kind: Annotated[Kind, Parameter(help="Kind of work.")] = "selfplay",
    games: Annotated[
        int | None, number("Number of self-play games. Default: 64.", 1, 100_000)
    ] = None,
    against: Annotated[
        str | None,
        Parameter(help="Evaluation opponent: a baseline or a model hash. Default: heuristic-3."),
    ] = None,
    model: Annotated[
        str | None, Parameter(help="Hash of the model to evaluate. Default: the champion.")
    ] = None,
    openings: Annotated[
        int | None,
        number(
            "Number of evaluation openings, each played in every seat rotation. "
            "Default: pipeline.evaluation_openings.",
            20,
            10_000,
        ),
    ] = None,
    priority: Annotated[
        int | None,
        number("Priority from 0 to 1000, highest first. The default depends on --kind.", 0, 1_000),
    ] = None,
    node: Annotated[
        str | None, Parameter(help="Run the work only on this node.", allow_leading_hyphen=True)
    ] = None,
    target: Target = LOCAL_NODE,
) -> None:
    """Queue self-play, a training job or an evaluation, even if it is not due yet."""
    name = parse_config_name(config)
    for option, value, required_kind in (
        ("--games", games, "selfplay"),
        ("--against", against, "evaluation"),
        ("--model", model, "evaluation"),
        ("--openings", openings, "evaluation"),
    ):
        if value is not None and kind != required_kind:
            fail(f"{option} requires --kind {required_kind}, but the kind is {kind}.", 2)
    match kind:
        case "selfplay":
            request = actions.AddSelfplay(
                config=name, games=games or 64, priority=priority, node=node
            )
        case "training":
            request = actions.AddTraining(config=name, priority=priority, node=node)
        case "evaluation":
            request = actions.AddEvaluation(
                config=name,
                opponent=_parse_opponent(against or "heuristic-3"),
                openings=openings,
                model=None if model is None else parse_hash_prefix(model),
                priority=priority,
                node=node,
            )
    submit_action(target, request)


def _parse_opponent(value: str) -> str:
    """Validate a baseline name or model hash prefix, or exit with code 2."""
    from ringrift.engine.baselines import BASELINES

    return (
        value
        if value in BASELINES
        else parse_hash_prefix(value, "opponent", f", or one of {', '.join(BASELINES)}")
    )


@work.command
def cancel(*items: ItemId, target: Target = LOCAL_NODE) -> None:
    """Cancel pending or running work items."""
    for item in _parse_item_ids(items):
        submit_action(target, actions.CancelWork(item=item))


@work.command
def retry(*items: ItemId, target: Target = LOCAL_NODE) -> None:
    """Requeue failed or cancelled work items."""
    for item in _parse_item_ids(items):
        submit_action(target, actions.RetryWork(item=item))


def _parse_item_ids(values: tuple[str, ...]) -> list[int]:
    if not values:
        fail("Expected a work item ID, such as 9. An unquoted #9 starts a shell comment", 2)
    for text in values:
        if not re.fullmatch(r"#?0*[1-9][0-9]{0,15}", text.strip()):
            fail(f"Invalid work item ID {text!r}: expected a positive number, such as 9", 2)
    return [int(text.strip().removeprefix("#")) for text in values]


def _format_item(item: WorkView) -> str:
    progress = item.progress
    detail = (
        f"{progress.done}/{progress.total} {progress.unit}"
        if progress is not None
        else item.error or ""
    )
    where = item.node or (f"for {item.target}" if item.target else "")
    return (
        f"#{item.id:<6} {item.state:<10} {item.kind:<10} {item.config:<13} {where:<20} "
        f"{item.summary}  {detail}"
    ).rstrip()


def pause(config: ConfigName, /, *, target: Target = LOCAL_NODE) -> None:
    """Stop queueing work for a game configuration. Running jobs finish."""
    submit_action(target, actions.SetConfigMode(config=parse_config_name(config), mode="paused"))


def resume(config: ConfigName, /, *, target: Target = LOCAL_NODE) -> None:
    """Resume queueing work for a paused game configuration."""
    submit_action(target, actions.SetConfigMode(config=parse_config_name(config), mode="active"))
