"""Inspect the kernel cache without importing PyTorch or compiling anything."""

import hashlib
import os
from pathlib import Path

from ringrift.engine.compiler.jit import (
    COMPILER,
    ENGINE_FOLDER,
    KERNEL_PACKAGES,
    _compute_cache_key,  # pyright: ignore[reportPrivateUsage]
    cache_root,
    cache_roots,
    sources_digest,
)
from ringrift.engine.compiler.kernel_cache import is_damaged

_KERNEL_FOLDERS = (ENGINE_FOLDER, *KERNEL_PACKAGES)

GROUPS = (
    "lists",
    "moves",
    "choices",
    "turns",
    "descent",
    "planes",
    "network",
    "roots",
    "leaves",
    "games",
    "lookahead",
    "baselines",
    "rows",
    "simulations",
)
"""The names of the kernel groups that `precompile` defines."""


def marker_path(part: str = "rows") -> Path:
    """Return the file that marks a kernel group (by default the last) as compiled."""
    digest = hashlib.sha256(f"{sources_digest(*_KERNEL_FOLDERS)} {COMPILER}".encode()).hexdigest()
    return cache_root() / f"compiled-{digest[:16]}-{part}"


def list_missing_groups() -> list[str]:
    """Return the kernel groups that are neither cached nor included in the wheel."""
    return [
        group
        for group in GROUPS
        if not any(os.access(root / marker_path(group).name, os.F_OK) for root in cache_roots())
    ]


def list_cache_folders() -> list[Path]:
    """Return this build's directories in the writable cache. They need not exist."""
    return [cache_root() / _compute_cache_key(folder) for folder in _KERNEL_FOLDERS]


def list_damaged_files() -> list[Path]:
    """Return this build's damaged cache files. Other builds may use another file format."""
    files = (path for folder in list_cache_folders() for path in sorted(folder.glob("*/*.nb[ci]")))
    return list(filter(is_damaged, files))
