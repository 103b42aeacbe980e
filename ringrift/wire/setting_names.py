"""Translate between the two names of a renamed setting.

Documentation and messages use the display name. Python attributes, the replicated state and JSON
use the stored name, which earlier releases understand. All input accepts either name.
"""

from collections.abc import Iterable
from typing import Final, TypeVar

from ringrift.base.errors import UserError

T = TypeVar("T")

DISPLAY_NAMES: Final = {
    "node.spare_file_bytes": "node.max_unused_bytes",
    "worker.autonomy_after_s": "worker.offline_selfplay_after_s",
    "worker.autonomy_for_s": "worker.offline_selfplay_max_s",
    "worker.autonomy_bytes": "worker.offline_selfplay_max_bytes",
    "pipeline.full_considered": "pipeline.full_root_moves",
    "pipeline.cheap_considered": "pipeline.cheap_root_moves",
    "pipeline.fit_first_rows": "pipeline.min_new_samples",
    "pipeline.fit_most_rows": "pipeline.max_new_samples",
    "pipeline.fit_rows_share": "pipeline.new_samples_fraction",
    "pipeline.window_start_rows": "pipeline.window_start_samples",
    "pipeline.card_batch_size": "pipeline.gpu_batch_size",
    "pipeline.searches": "pipeline.simulation_factors",
    "pipeline.release_patience_s": "pipeline.affinity_timeout_s",
    "peers.copy_bytes_per_s": "peers.replication_bytes_per_s",
}
"""The display name of each renamed setting, by stored name."""

_STORED_NAMES: Final = {display: stored for stored, display in DISPLAY_NAMES.items()}


class DuplicateSettingError(UserError, ValueError):
    """A setting was given under both of its names."""

    def __init__(self, first: str, second: str) -> None:
        super().__init__(f"{first} and {second} are the same setting; remove one of them")


def display_name(name: str) -> str:
    """Return the display name for `section.field`. Unknown names are returned unchanged."""
    return DISPLAY_NAMES.get(name, name)


def stored_name(name: str) -> str:
    """Return the stored name for `section.field`. Unknown names are returned unchanged."""
    return _STORED_NAMES.get(name, name)


def display_field(section: str, field: str) -> str:
    """Return a field's display name without its section."""
    return display_name(f"{section}.{field}").partition(".")[2]


def stored_field(section: str, field: str) -> str:
    """Return a field's stored name without its section."""
    return stored_name(f"{section}.{field}").partition(".")[2]


def with_stored_names(values: Iterable[tuple[str, T]]) -> dict[str, T]:
    """Key `(name, value)` pairs by stored name. The last value of a repeated name wins.

    Raises:
        DuplicateSettingError: Both names of a setting are present.
    """
    given = dict(values)
    for stored, display in DISPLAY_NAMES.items():
        if stored in given and display in given:
            raise DuplicateSettingError(display, stored)
    return {stored_name(name): value for name, value in given.items()}
