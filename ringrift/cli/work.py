"""`ringrift work`, `pause` and `resume`.

ringrift work list --state failed
ringrift work show 1234
ringrift work add hex8_2p --games 64
ringrift work add hex8_2p --kind evaluation --against heuristic-3
ringrift work add hex8_2p --kind evaluation --round-robin 4
ringrift work cancel 1234 1235
ringrift work retry 1234
ringrift pause hex8_2p
ringrift resume hex8_2p
"""

import shlex
import sys
from collections.abc import Sequence
from http import HTTPStatus
from itertools import combinations
from typing import TYPE_CHECKING, Annotated, Literal

from cyclopts import App, Parameter

from ringrift.base.errors import UserError
from ringrift.cli.shared.options import (
    MODEL_HELP,
    AsJson,
    ConfigName,
    ModelName,
    number,
    parse_config_name,
    parse_work_ids,
)
from ringrift.cli.shared.output import print_json, warn
from ringrift.cli.shared.submit import resolve_hash_prefix, submit, submit_action, submit_all
from ringrift.cli.shared.target import LOCAL_NODE, Target, open_client
from ringrift.present.nodes import build_display_names
from ringrift.present.work_report import format_work_detail, format_work_list
from ringrift.registry.connection import format_target_options
from ringrift.wire import actions
from ringrift.wire.details import WorkDetailView
from ringrift.wire.views import ConfigMode, ModelQuery, ModelView, StatusView
from ringrift.wire.work_kinds import Kind

if TYPE_CHECKING:
    from ringrift.client import Client

MAX_ROUND_ROBIN_MODELS = 9
"""The champion and the former champions whose files the cluster keeps."""

work = App(name="work", help="List, inspect, add, cancel and retry work items.")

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
        items = client.work(state=state)
    if as_json:
        print_json(items)
        return
    if items:
        print("\n".join(format_work_list(items, build_display_names(status))), flush=True)
    counts = ", ".join(f"{count} {name}" for name, count in status.work_counts.items() if count)
    print(f"{counts or 'nothing'} in the queue", file=sys.stderr)


@work.command
def show(
    item: Annotated[str | None, Parameter(help="Work item ID, such as 9 or '#9'.")] = None,
    /,
    *,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Show a work item's progress, why it is waiting, where it can run, and its attempts."""
    [item_id] = parse_work_ids(() if item is None else (item,))
    with open_client(target) as client:
        status = client.status()
        detail = _fetch_detail(client, item_id)
    if as_json:
        print_json(detail)
        return
    options = format_target_options(target.profile, target.data)
    if target.url is not None:
        options += f" --url {shlex.quote(target.url)}"
    print("\n".join(format_work_detail(detail, build_display_names(status), options)))


def _fetch_detail(client: Client, item_id: int) -> WorkDetailView:
    from ringrift.client import RefusedError

    try:
        return client.work_item(item_id)
    except RefusedError as error:
        if error.status != HTTPStatus.NOT_FOUND:
            raise
        raise UserError(
            f"Work item {item_id} was not found. List the items with `ringrift work list`"
        ) from error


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
        ModelName | None,
        Parameter(
            help="Evaluation opponent: a baseline, or a model as for --model. Default: heuristic-3."
        ),
    ] = None,
    model: Annotated[
        ModelName | None, Parameter(help=f"Model to evaluate: {MODEL_HELP}. Default: champion.")
    ] = None,
    round_robin: Annotated[
        int | None,
        number(
            "Queue a match for every pair among this many of the latest champions.",
            2,
            MAX_ROUND_ROBIN_MODELS,
        ),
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
    as_json: AsJson = False,
) -> None:
    """Queue self-play, a training job or an evaluation, even if it is not due yet."""
    name = parse_config_name(config)
    for option, value, required_kind in (
        ("--games", games, "selfplay"),
        ("--against", against, "evaluation"),
        ("--model", model, "evaluation"),
        ("--round-robin", round_robin, "evaluation"),
        ("--openings", openings, "evaluation"),
    ):
        if value is not None and kind != required_kind:
            raise UserError(f"{option} requires --kind {required_kind}, but the kind is {kind}.")
    if round_robin is not None:
        if against is not None or model is not None:
            raise UserError("--round-robin chooses its own players. Omit --model and --against.")
        with open_client(target) as client:
            requests = [
                actions.AddEvaluation(
                    config=name,
                    opponent=older,
                    model=newer,
                    openings=openings,
                    priority=priority,
                    node=node,
                )
                for newer, older in _pair_champions(
                    client.models(ModelQuery(config=name, details=False)).models, name, round_robin
                )
            ]
            _warn_if_paused(client.status(), name)
            submit_all(client, requests, as_json=as_json)
        return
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
                opponent=_resolve_opponent(target, against or "heuristic-3", name),
                openings=openings,
                model=None if model is None else resolve_hash_prefix(target, model, name),
                priority=priority,
                node=node,
            )
    with open_client(target) as client:
        _warn_if_paused(client.status(), name)
        submit(client, request, as_json=as_json)


def _warn_if_paused(status: StatusView, config: str) -> None:
    if any(each.name == config and each.mode == "paused" for each in status.configs):
        warn(f"{config} is paused, so its work waits until you run `ringrift resume {config}`")


def _pair_champions(models: Sequence[ModelView], config: str, count: int) -> list[tuple[str, str]]:
    """Return all (newer, older) pairs among the latest champions, or exit if there are too few."""

    champions = [model.sha256 for model in models if model.config == config and model.was_champion]
    if len(champions) < count:
        raise UserError(
            f"--round-robin {count} needs {count} champions, but {config} has {len(champions)}."
        )
    return list(combinations(reversed(champions[-count:]), 2))


def _resolve_opponent(target: Target, value: str, config: str) -> str:
    """Return a baseline name or model hash prefix, or exit."""
    from ringrift import builtin
    from ringrift.builtin.ladder import ANCHOR_SIMULATIONS
    from ringrift.engine.baselines import BASELINES
    from ringrift.registry.references import is_model_reference

    baselines = (*BASELINES, *ANCHOR_SIMULATIONS)
    if value in baselines:
        return value
    if value in (builtin.NAME, f"{config}:{builtin.NAME}"):
        return builtin.NAME
    if not is_model_reference(value):
        raise UserError(
            f"Invalid opponent {value!r}: expected a model ({MODEL_HELP}), or one of "
            f"{', '.join(baselines)}"
        )
    return resolve_hash_prefix(target, value, config)


@work.command
def cancel(*items: ItemId, target: Target = LOCAL_NODE, as_json: AsJson = False) -> None:
    """Cancel pending or running work items."""
    requests = [actions.CancelWork(item=item) for item in parse_work_ids(items)]
    with open_client(target) as client:
        submit_all(client, requests, as_json=as_json)


@work.command
def retry(*items: ItemId, target: Target = LOCAL_NODE, as_json: AsJson = False) -> None:
    """Requeue failed or cancelled work items."""
    requests = [actions.RetryWork(item=item) for item in parse_work_ids(items)]
    with open_client(target) as client:
        submit_all(client, requests, as_json=as_json)


OneOrAllConfigs = Annotated[
    str | None, Parameter(help="Game configuration, such as hex8_2p. Default: all of them.")
]


def pause(
    config: OneOrAllConfigs = None, /, *, target: Target = LOCAL_NODE, as_json: AsJson = False
) -> None:
    """Stop queueing work for one game configuration, or for all.

    Running jobs finish normally.
    """
    _set_mode(target, config, "paused", as_json=as_json)


def resume(
    config: OneOrAllConfigs = None, /, *, target: Target = LOCAL_NODE, as_json: AsJson = False
) -> None:
    """Resume one paused game configuration, or all."""
    _set_mode(target, config, "active", as_json=as_json)


def _set_mode(target: Target, config: str | None, mode: ConfigMode, *, as_json: bool) -> None:
    if config is not None:
        request = actions.SetConfigMode(config=parse_config_name(config), mode=mode)
        submit_action(target, request, as_json=as_json)
        return
    with open_client(target) as client:
        configs = client.status().configs
        if not configs:
            raise UserError("The node has no game configurations yet. Wait until it has started", 1)
        requests = [actions.SetConfigMode(config=each.name, mode=mode) for each in configs]
        submit_all(client, requests, as_json=as_json)
