"""Finds the settings that a leader goes by: those that the cluster shares, else its own profile's.

What the cluster does must not change when another node leads. So from the second machine on, the
leader's profile is what all go by; afterwards only operators change it (`ringrift config`). A node
alone goes by its own profile, as whoever edits that expects.

The stored value `FROM_PROFILE` means that a setting is unset. It is valid for no setting, so
earlier releases also fall back to their profile.
"""

from contextlib import suppress
from functools import lru_cache
from typing import Any, TypeVar, cast

import msgspec

from ringrift.node.runtime.settings import (
    MAX_SIMULATIONS,
    PipelineSettings,
    PromotionSettings,
    Settings,
    get_config_factor,
)
from ringrift.node.state.commands import Command, ShareSettings
from ringrift.node.state.formats import REPLICA_TRACKING
from ringrift.node.state.state import ClusterState
from ringrift.wire.decoding import convert
from ringrift.wire.views import ADOPTED, FROM_PROFILE

S = TypeVar("S", PipelineSettings, PromotionSettings)
SHARED_SECTIONS: dict[str, type[PipelineSettings | PromotionSettings]] = {
    "pipeline": PipelineSettings,
    "promotion": PromotionSettings,
}
READ_AT_START = ("claim_ttl_s", "release_patience_s")
"""What each leader takes from its own profile."""
NAME = "settings"


def effective_section(state: ClusterState, own: S) -> S:
    """A section of this node's profile, with what the cluster shares in its place."""
    section = next(name for name, kind in SHARED_SECTIONS.items() if isinstance(own, kind))
    given = tuple(
        (name.removeprefix(f"{section}."), row.value)
        for name, row in state.settings.rows.items()
        if name.startswith(f"{section}.") and row.value != FROM_PROFILE
    )
    return cast("S", _with(own, given)) if given else own


def effective_settings(state: ClusterState, profile: Settings) -> Settings:
    """Return this node's profile with all cluster settings applied."""
    sections = {
        section: effective_section(state, getattr(profile, section)) for section in SHARED_SECTIONS
    }
    return msgspec.structs.replace(profile, **sections)


def follows_profile(state: ClusterState) -> bool:
    """Whether the cluster has a single machine, so that unset settings follow its profile."""
    return sum(row.life is not None for row in state.members.nodes()) <= 1


@lru_cache(maxsize=16)
def _with(own: S, given: tuple[tuple[str, str], ...]) -> S:
    for name, value in given:
        # A later version may share what this node does not know, until it is upgraded.
        with suppress(msgspec.DecodeError, AttributeError):
            own = with_json_values(own, {name: value})
    return own


def scale_search_budget(pipeline: PipelineSettings, config: str) -> PipelineSettings:
    """The settings with the searches of one configuration."""
    full, cheap = (
        min(MAX_SIMULATIONS, max(2, round(usual * get_config_factor(config, pipeline.searches))))
        for usual in (pipeline.full_simulations, pipeline.cheap_simulations)
    )
    return msgspec.structs.replace(
        pipeline,
        full_simulations=full,
        full_considered=min(full, pipeline.full_considered),
        cheap_simulations=cheap,
        cheap_considered=min(cheap, pipeline.cheap_considered),
    )


def with_json_values(own: S, values: dict[str, str]) -> S:
    """A section with other values, given as JSON.

    Raises msgspec.DecodeError for a value that cannot be, AttributeError for an unknown name.
    """
    fields: dict[str, Any] = msgspec.to_builtins(own)
    for name, value in values.items():
        if name not in own.__struct_fields__:
            raise AttributeError(name)
        fields[name] = msgspec.json.decode(value)
    return convert(fields, type(own))


def shared_values(settings: Settings) -> tuple[tuple[str, str], ...]:
    """All that a profile says on what a cluster does, as `section.field` and JSON."""
    return tuple(
        (f"{section}.{field}", msgspec.json.encode(getattr(part, field)).decode())
        for section in SHARED_SECTIONS
        for part in [getattr(settings, section)]
        for field in part.__struct_fields__
        if field not in READ_AT_START
    )


def share_leader_profile(state: ClusterState, settings: Settings) -> list[Command]:
    """Have the cluster go by this leader's profile, where nothing is shared yet, once there is a
    second machine."""
    if state.charter.current.format < REPLICA_TRACKING or follows_profile(state):
        return []
    missing = tuple(
        (name, value)
        for name, value in shared_values(settings)
        if state.settings.value(name) in (None, FROM_PROFILE)
    )
    return [ShareSettings(values=missing, by=ADOPTED)] if missing else []
