"""`ringrift promote` and `ringrift rollback`: change the champion manually."""

from typing import Annotated

from cyclopts import Parameter

from ringrift.cli.submit import ConfigName, parse_config_name, parse_hash_prefix, submit
from ringrift.cli.target import (
    LOCAL_NODE,
    AsJson,
    Target,
    open_client,
    warn,
)
from ringrift.wire import actions


def promote(
    config: ConfigName,
    model: Annotated[str, Parameter(help="Model hash, or a prefix of at least 4 digits.")],
    /,
    *,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Make a model the champion without evaluating it."""
    _change_champion(
        target,
        actions.SetChampion(config=parse_config_name(config), model=parse_hash_prefix(model)),
        as_json,
    )


def rollback(
    config: ConfigName, /, *, target: Target = LOCAL_NODE, as_json: AsJson = False
) -> None:
    """Restore the previous champion."""
    _change_champion(target, actions.SetChampion(config=parse_config_name(config)), as_json)


def _change_champion(target: Target, request: actions.SetChampion, as_json: bool) -> None:
    with open_client(target) as client:
        outdated = client.status().active_format is None
        submit(client, request, as_json=as_json)
    if outdated:
        warn(
            "This node runs an earlier release, so only the champion changed. Resetting the "
            "self-play model and training parent requires every node to be upgraded."
        )
