"""Translate the former names of settings, which users' files and the replicated state contain."""

import re
from typing import Final

RENAMED: Final = {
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
"""The current name of each renamed setting, by former name."""

_FORMER_NAMES: Final = {current: former for former, current in RENAMED.items()}


def get_current_name(name: str) -> str:
    """Return the current name of a `section.field`. Other names are returned unchanged."""
    return RENAMED.get(name, name)


def get_current_field(section: str, field: str) -> str:
    """Return a field's current name without its section."""
    return get_current_name(f"{section}.{field}").partition(".")[2]


def get_state_key(name: str) -> str:
    """Return a setting's key in the replicated state, which is hashed and so keeps former names."""
    return _FORMER_NAMES.get(name, name)


def rename_settings(text: str) -> str:
    """Replace the former names in a stored text, such as a line of the audit log."""
    return re.sub(r"\b[a-z]+\.[a-z_]+\b", lambda name: get_current_name(name[0]), text)
