"""Resolve the names and hash prefixes in operator actions.

Every function raises `RequestError` if the reference is unknown or ambiguous.
"""

from collections.abc import Iterable

from ringrift import builtin
from ringrift.cluster.state.models import ConfigRow
from ringrift.cluster.state.state import ClusterState
from ringrift.train.base.header import HeaderError
from ringrift.train.base.model_export import ModelFile, inspect_model_file
from ringrift.wire.http.requests import RequestError


def resolve_config(state: ClusterState, config: str) -> ConfigRow:
    """Look up one of the cluster's game configurations by name."""
    if config not in state.configs.rows:
        known = ", ".join(state.configs.rows)
        raise RequestError(
            404, f"Configuration {config} is not trained here; expected one of {known}"
        )
    return state.configs.rows[config]


def resolve_model(state: ClusterState, config: str, prefix: str) -> str:
    """Resolve a hash prefix or "builtin" to the full hash of one of the configuration's models."""
    if prefix == builtin.NAME:
        sha256 = read_builtin_model(config).sha256
        if sha256 not in state.models.rows:
            raise RequestError(404, builtin.explain_missing_import(config))
        return sha256
    hashes = (model.sha256 for model in state.models.for_config(config))
    return resolve_prefix(prefix, hashes, f"{config} model")


def read_builtin_model(config: str) -> ModelFile:
    """Identify this node's built-in model. It is small enough to hash on the event loop."""
    path = builtin.get_model_path(config)
    try:
        return inspect_model_file(path)
    except (OSError, HeaderError) as error:
        raise RequestError(
            503, f"The built-in model {path} is unusable ({error}). Reinstall ringrift"
        ) from error


def resolve_prefix(prefix: str, known: Iterable[str], noun: str) -> str:
    """Return the only value in `known` that starts with `prefix`."""
    matches = {value for value in known if value.startswith(prefix)}
    if not matches:
        raise RequestError(404, f"Unknown {noun} {prefix}")
    if len(matches) > 1:
        raise RequestError(404, f"Ambiguous {noun} {prefix}; use a longer prefix")
    return matches.pop()


def resolve_member(state: ClusterState, given: str) -> str:
    """Return a member's ID, given its ID, a unique name, or a name with the ID's suffix.

    A replacement machine often reuses a name, so current members take precedence.
    """
    rows = state.members.rows
    if given in rows:
        return given
    current = [row for row in rows.values() if row.revoked is None and row.left is None]
    named = [row.id for row in current if row.name == given]
    named = named or [row.id for row in rows.values() if row.name == given]
    named = named or [
        row.id for row in rows.values() if given == f"{row.name}-{row.id.rpartition('-')[2]}"
    ]
    if not named:
        known = ", ".join(row.id for row in current)
        raise RequestError(404, f"Node {given!r} does not exist; expected one of {known}")
    if len(named) > 1:
        raise RequestError(404, f"{given!r} names several nodes; use an ID: {', '.join(named)}")
    return named[0]
