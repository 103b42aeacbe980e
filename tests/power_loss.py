"""What a crash may leave of real files: what was synced, and any of the rest.

The simulator's `MemoryDisk` does this to the log. Here it is done to whatever promises to be on the
disk without that interface.
"""

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Union

import pytest

Tree = dict[str, Union[bytes, "Tree"]]
"""What lies in a directory: a file's bytes, or a directory, by name."""

CRASHES = ("killed", "no names", "all names", "last name")
"""A killed process leaves all that it wrote. A loss of power leaves the bytes that were synced, and
of the names that changed since their directory was synced none, all, or the last one alone."""


@dataclass(eq=False)
class _File:
    path: Path
    synced: bytes = b""


@dataclass(eq=False)
class _Directory:
    """`synced` names and what was `changed` since then, in order (None: gone); `seen` is now."""

    path: Path
    synced: dict[str, "_Node"] = field(default_factory=dict)
    changed: list[dict[str, "_Node | None"]] = field(default_factory=list)
    seen: dict[str, "_Node"] = field(default_factory=dict)


_Node = _File | _Directory


class PowerLoss:
    """Watches a directory, all of which is on the disk to begin with."""

    def __init__(self, root: Path, copies: Path) -> None:
        self._copies = copies
        self._nodes: dict[int, _Node] = {}
        self._moments: dict[str, list[Tree]] = {crash: [] for crash in CRASHES}
        self._root = _Directory(root)
        self._nodes[root.stat().st_ino] = self._root
        self._look()
        for node in self._nodes.values():
            self._sync(node)

    def copy_durable_state(self) -> Path:
        """A copy of the directory, of which nothing but what was synced has survived."""
        self._look()
        return self._lay(_tree(self._root, "no names"))

    def copy_crash_states(self, *crashes: str) -> list[Path]:
        """Copies of what these crashes (or any) would have left at each moment, in order."""
        return [self._lay(tree) for crash in crashes or CRASHES for tree in self._moments[crash]]

    def wrap_syscall(self, real: Callable[..., object]) -> Callable[..., object]:
        """A call of the operating system that is followed here."""

        def followed(*arguments: object, **named: object) -> object:
            self._look()
            self._note()
            result = real(*arguments, **named)
            self._look()
            if real.__name__ == "fsync":
                node = self._nodes.get(os.fstat(arguments[0]).st_ino)
                if node is not None:
                    self._sync(node)
            self._note()
            return result

        return followed

    def _sync(self, node: _Node) -> None:
        if isinstance(node, _File):
            node.synced = node.path.read_bytes()
        else:
            node.synced, node.changed = dict(node.seen), []

    def _look(self) -> None:
        """Follow what happened to names since the last look."""
        found: dict[int, _Node] = {self._root.path.stat().st_ino: self._root}
        waiting = [self._root]
        while waiting:
            directory = waiting.pop()
            names: dict[str, _Node] = {}
            for path in sorted(directory.path.iterdir()):
                if not (path.is_dir() or path.is_file()):
                    continue  # a socket lives no longer than its process
                inode = path.lstat().st_ino
                node = found.get(inode) or self._nodes.get(inode)
                if node is None:
                    node = _Directory(path) if path.is_dir() else _File(path)
                node.path = path
                found[inode] = names[path.name] = node
                if isinstance(node, _Directory):
                    waiting.append(node)
            gone = dict.fromkeys(directory.seen.keys() - names.keys())
            new = {name: node for name, node in names.items() if directory.seen.get(name) != node}
            if gone or new:
                directory.changed.append(gone | new)
            directory.seen = names
        self._nodes = found

    def _note(self) -> None:
        for crash, trees in self._moments.items():
            tree = _tree(self._root, crash)
            if trees[-1:] != [tree]:
                trees.append(tree)

    def _lay(self, tree: Tree) -> Path:
        self._copies.mkdir(exist_ok=True)
        copy = self._copies / str(len(list(self._copies.iterdir())))
        _write(copy, tree)
        return copy


def _tree(directory: _Directory, crash: str) -> Tree:
    changed = directory.changed
    survived = {"no names": [], "last name": changed[-1:]}.get(crash, changed)
    names: dict[str, _Node | None] = dict(directory.synced)
    for change in survived:
        names |= change
    tree: Tree = {}
    for name, node in sorted(names.items()):
        if isinstance(node, _Directory):
            tree[name] = _tree(node, crash)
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
    """Follow all that changes below `root` while the context lasts."""
    power = PowerLoss(root, copies)
    with patch.context() as patched:
        for name in ("fsync", "rename", "replace", "link", "unlink", "rmdir"):
            patched.setattr(os, name, power.wrap_syscall(getattr(os, name)))
        yield power
