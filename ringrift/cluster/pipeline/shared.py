"""Resolve effective settings: cluster settings take precedence over the node's profile.

A change of leader must not change the cluster's behavior. When a second node joins, the leader
therefore stores its profile as the cluster settings, which then change only through `ringrift
config`. A standalone node follows its profile, so that editing the file works as expected.

The stored value `FROM_PROFILE` means that a setting is unset. It is invalid for every setting, so
earlier releases also fall back to their profile.
"""

from contextlib import suppress
from functools import lru_cache
from typing import Any, cast

import msgspec

from ringrift.cluster.state.commands import Command, ShareSettings
from ringrift.cluster.state.state import ClusterState
from ringrift.engine.config import CONFIGS
from ringrift.settings.schema import (
    MAX_SIMULATIONS,
    PipelineSettings,
    PromotionSettings,
    Settings,
    get_config_factor,
)
from ringrift.wire.decoding import convert
from ringrift.wire.setting_names import get_current_name, get_state_key
from ringrift.wire.views import ADOPTED, FROM_PROFILE

SHARED_SECTIONS: dict[str, type[PipelineSettings | PromotionSettings]] = {
    "pipeline": PipelineSettings,
    "promotion": PromotionSettings,
}
READ_AT_START = ("claim_ttl_s", "affinity_timeout_s")
"""Settings that each leader reads from its own profile."""
NAME = "settings"
DEEP_SEARCH_FACTOR = 10
"""A mature model's budget relative to a young model's. Its search stops early on most moves."""
BEST_FIRST_COST = 0.3
"""The time that best-first self-play takes, relative to sequential halving with the same budget."""
CONFIGS_SETTING = "pipeline.configs"
INITIAL_CONFIGS = "pipeline.initial_configs"
_ALL = '"all"'
_ALL_CONFIGS = msgspec.json.encode([config.name for config in CONFIGS]).decode()


def effective_section[S: (PipelineSettings, PromotionSettings)](state: ClusterState, base: S) -> S:
    """Return one section of this node's profile with the cluster settings applied."""
    section = next(name for name, kind in SHARED_SECTIONS.items() if isinstance(base, kind))
    overrides = tuple(
        (get_current_name(name).removeprefix(f"{section}."), row.value)
        for name, row in state.settings.rows.items()
        if name.startswith(f"{section}.") and row.value != FROM_PROFILE
    )
    if isinstance(base, PipelineSettings) and _was_created_with_all(state, base):
        overrides = (("configs", _ALL_CONFIGS), *overrides)
    return cast("S", _apply_overrides(base, overrides)) if overrides else base


def _was_created_with_all(state: ClusterState, profile: PipelineSettings) -> bool:
    return profile.initial_configs == "all" and state.settings.value(INITIAL_CONFIGS) == _ALL


def resolve_initial_configs(state: ClusterState, profile: Settings) -> Settings:
    """Return the profile with the game configurations that apply while no operator chose any."""
    if not _was_created_with_all(state, profile.pipeline):
        return profile
    pipeline = _apply_overrides(profile.pipeline, (("configs", _ALL_CONFIGS),))
    return msgspec.structs.replace(profile, pipeline=pipeline)


def awaits_initial_configs(state: ClusterState, profile: Settings) -> bool:
    """Return whether a cluster has yet to record that it trains all game configurations.

    It must be new, or a single node with a new profile, as a server is after a trial run. An
    upgrade alone does not change what a cluster trains.
    """
    return (
        profile.pipeline.initial_configs == "all"
        and (not state.configs.rows or (profile.replaces_profile and follows_profile(state)))
        and state.settings.value(INITIAL_CONFIGS) is None
    )


def effective_settings(state: ClusterState, profile: Settings) -> Settings:
    """Return this node's profile with all cluster settings applied."""
    sections = {
        section: effective_section(state, getattr(profile, section)) for section in SHARED_SECTIONS
    }
    return msgspec.structs.replace(profile, **sections)


def follows_profile(state: ClusterState) -> bool:
    """Whether the cluster has a single machine, so that unset settings follow its profile."""
    return sum(row.boot_record is not None for row in state.members.nodes()) <= 1


@lru_cache(maxsize=16)
def _apply_overrides[S: (PipelineSettings, PromotionSettings)](
    base: S, overrides: tuple[tuple[str, str], ...]
) -> S:
    for name, value in overrides:
        # Ignore names and values that only a newer version supports.
        with suppress(msgspec.DecodeError, AttributeError):
            base = with_json_values(base, {name: value})
    return base


def scale_search_budget(
    pipeline: PipelineSettings, config: str, is_mature: bool = False
) -> PipelineSettings:
    """Return the settings with search budgets scaled for a configuration."""
    factor = get_config_factor(config, pipeline.simulation_factors)
    if is_mature:
        factor *= DEEP_SEARCH_FACTOR
    full, cheap = (
        min(MAX_SIMULATIONS, max(2, round(budget * factor)))
        for budget in (pipeline.full_simulations, pipeline.cheap_simulations)
    )
    return msgspec.structs.replace(
        pipeline,
        full_simulations=full,
        full_root_moves=min(full, pipeline.full_root_moves),
        cheap_simulations=cheap,
        cheap_root_moves=min(cheap, pipeline.cheap_root_moves),
    )


def with_json_values[S: (PipelineSettings, PromotionSettings)](
    base: S, values: dict[str, str]
) -> S:
    """Return a copy of a settings section with JSON-encoded overrides applied.

    Raises:
        msgspec.DecodeError: A value is invalid.
        AttributeError: A name is unknown.
    """
    fields: dict[str, Any] = msgspec.to_builtins(base)
    for name, value in values.items():
        if name not in base.__struct_fields__:
            raise AttributeError(name)
        fields[name] = msgspec.json.decode(value)
    return convert(fields, type(base))


def list_shared_values(settings: Settings) -> tuple[tuple[str, str], ...]:
    """Return a profile's cluster settings as (`section.field`, JSON value) pairs."""
    return tuple(
        (f"{section}.{field}", msgspec.json.encode(getattr(part, field)).decode())
        for section in SHARED_SECTIONS
        for part in [getattr(settings, section)]
        for field in part.__struct_fields__
        if field not in READ_AT_START
    )


def share_leader_profile(state: ClusterState, settings: Settings) -> list[Command]:
    """Fill unset cluster settings from the leader's profile once a second node has joined."""
    if awaits_initial_configs(state, settings):
        return [ShareSettings(values=((INITIAL_CONFIGS, _ALL),), by=ADOPTED)]
    if follows_profile(state):
        return []
    # An existing cluster must not appear to have been created with all configurations.
    is_new = _was_created_with_all(state, settings.pipeline)
    pipeline = msgspec.structs.replace(
        settings.pipeline,
        configs=effective_section(state, settings.pipeline).configs,
        initial_configs="all" if is_new else "default",
    )
    settings = msgspec.structs.replace(settings, pipeline=pipeline)
    missing = tuple(
        (get_state_key(name), value)
        for name, value in list_shared_values(settings)
        if state.settings.value(get_state_key(name)) in (None, FROM_PROFILE)
    )
    return [ShareSettings(values=missing, by=ADOPTED)] if missing else []
