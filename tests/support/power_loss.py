"""Simulate power loss on real files: synced data survives, and unsynced data may not.

This is the counterpart of the simulator's `MemoryDisk` for code that uses the file system directly.
"""

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Union

import pytest

Tree = dict[str, Union[bytes, "Tree"]]
"""A directory's contents: file bytes or subdirectories, by name."""

CRASHES = ("killed", "no names", "all names", "last name")
"""The crash modes.

A killed process keeps everything it wrote. Power loss keeps synced file contents plus none, all or
only the last of each directory's unsynced changes.
"""


@dataclass(eq=False)
class _File:
    path: Path
    synced: bytes = b""


@dataclass(eq=False)
class _Directory:
    """A directory's synced entries, later changes (None is a deletion) and current entries."""

    path: Path
    synced: dict[str, _Node] = field(default_factory=dict)
    changed: list[dict[str, _Node | None]] = field(default_factory=list)
    current: dict[str, _Node] = field(default_factory=dict)


_Node = _File | _Directory


class PowerLoss:
    """A recorder of the crash states of a directory. Its initial contents count as durable."""

    def __init__(self, root: Path, copies: Path) -> None:
        self._copies = copies
        self._nodes: dict[int, _Node] = {}
        self._states: dict[str, list[Tree]] = {crash: [] for crash in CRASHES}
        self._root = _Directory(root)
        self._nodes[root.stat().st_ino] = self._root
        self._scan()
        for node in self._nodes.values():
            self._sync(node)

    def copy_durable_state(self) -> Path:
        """Return a copy of the directory that contains only synced data."""
        self._scan()
        return self._materialize(_build_tree(self._root, "no names"))

    def copy_crash_states(self, *crashes: str) -> list[Path]:
        """Return a copy of every state that the crash modes (default: all) could leave."""
        return [
            self._materialize(tree) for crash in crashes or CRASHES for tree in self._states[crash]
        ]

    def wrap_syscall(self, real: Callable[..., object]) -> Callable[..., object]:
        """Wrap an `os` function to record crash states before and after each call."""

        def wrapper(*arguments: object, **keywords: object) -> object:
            self._scan()
            self._record_states()
            result = real(*arguments, **keywords)
            self._scan()
            if real.__name__ == "fsync":
                node = self._nodes.get(os.fstat(arguments[0]).st_ino)
                if node is not None:
                    self._sync(node)
            self._record_states()
            return result

        return wrapper

    def _sync(self, node: _Node) -> None:
        if isinstance(node, _File):
            node.synced = node.path.read_bytes()
        else:
            node.synced, node.changed = dict(node.current), []

    def _scan(self) -> None:
        """Record directory changes since the last scan."""
        found: dict[int, _Node] = {self._root.path.stat().st_ino: self._root}
        waiting = [self._root]
        while waiting:
            directory = waiting.pop()
            names: dict[str, _Node] = {}
            for path in sorted(directory.path.iterdir()):
                if not (path.is_dir() or path.is_file()):
                    continue  # sockets do not outlive their process
                inode = path.lstat().st_ino
                node = found.get(inode) or self._nodes.get(inode)
                if node is None:
                    node = _Directory(path) if path.is_dir() else _File(path)
                node.path = path
                found[inode] = names[path.name] = node
                if isinstance(node, _Directory):
                    waiting.append(node)
            gone = dict.fromkeys(directory.current.keys() - names.keys())
            new = {
                name: node for name, node in names.items() if directory.current.get(name) != node
            }
            if gone or new:
                directory.changed.append(gone | new)
            directory.current = names
        self._nodes = found

    def _record_states(self) -> None:
        for crash, trees in self._states.items():
            tree = _build_tree(self._root, crash)
            if trees[-1:] != [tree]:
                trees.append(tree)

    def _materialize(self, tree: Tree) -> Path:
        self._copies.mkdir(exist_ok=True)
        copy = self._copies / str(len(list(self._copies.iterdir())))
        _write(copy, tree)
        return copy


def _build_tree(directory: _Directory, crash: str) -> Tree:
    changed = directory.changed
    survived = {"no names": [], "last name": changed[-1:]}.get(crash, changed)
    names: dict[str, _Node | None] = dict(directory.synced)
    for change in survived:
        names |= change
    tree: Tree = {}
    for name, node in sorted(names.items()):
        if isinstance(node, _Directory):
            tree[name] = _build_tree(node, crash)
        elif node is not None:
            tree[name] = node.path.read_bytes() if crash == "killed" else node.synced
    return tree


def _write(directory: Path, tree: Tree) -> None:
    directory.mkdir(mode=0o700)
    for name, content in tree.items():
        if isinstance(content, bytes):
            (directory / name).write_bytes(content)
        else:
            _write(directory / name, content)


@contextmanager
def track_power_loss(root: Path, copies: Path, patch: pytest.MonkeyPatch) -> Iterator[PowerLoss]:
    """Track all changes under `root` within the context."""
    power = PowerLoss(root, copies)
    with patch.context() as patched:
        for name in ("fsync", "rename", "replace", "link", "unlink", "rmdir"):
            patched.setattr(os, name, power.wrap_syscall(getattr(os, name)))
        yield power
