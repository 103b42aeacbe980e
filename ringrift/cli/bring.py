"""`ringrift import`: brings games and networks that lie in files into a running cluster."""

import os
import shutil
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from cyclopts import Parameter
from msgspec import UNSET

from ringrift.cli.target import (
    DEFAULT_PROFILE,
    DataDirectory,
    Profile,
    Target,
    client_of,
    directory_of,
    fail,
)
from ringrift.wire.actions import ImportGames, ImportNetwork
from ringrift.wire.decoding import convert

if TYPE_CHECKING:
    from ringrift.client import Client
    from ringrift.node.data.blobs import BlobStore
    from ringrift.train.brought import Found, Games, Network

WRONG, MAY_PASS = 2, 1
LONGEST_SOURCE = 200
UNREADABLE = 400
_OLDER = (
    "the node runs an older version than this one, which cannot import; start it anew with "
    "`ringrift restart`"
)


class _LeftOutError(Exception):
    """Why a file was not imported, with the exit code that this means."""

    def __init__(self, sentence: str, code: int) -> None:
        super().__init__(sentence)
        self.code = code


def import_files(
    *files: Annotated[Path, Parameter(help="Shards of games, networks, and optimisers of these.")],
    source: Annotated[
        str | None,
        Parameter(
            name="--from", help="Where they come from, in your words; the file's name if not given."
        ),
    ] = None,
    profile: Profile = DEFAULT_PROFILE,
    data: DataDirectory = None,
) -> None:
    """Bring games and networks from files into the cluster of a node on this machine."""
    from ringrift.node.data.blobs import BlobStore
    from ringrift.node.runtime.directory import NodePaths
    from ringrift.node.runtime.profile import load_settings
    from ringrift.node.runtime.settings import SettingsError
    from ringrift.train.brought import arranged

    if not files:
        fail("Give at least one file: a shard of games, or a network", 2)
    if source is not None and not _in_words(source):
        fail("--from is empty; say where the files come from, or leave it out", 2)
    try:
        floor_bytes = load_settings(profile, os.environ).node.disk_floor_bytes
    except SettingsError as error:
        fail(str(error), 2)
    paths = NodePaths(directory_of(profile, data))
    with client_of(Target(profile, data)) as client:
        client.status()  # nothing is read for a node that is not there
        if paths.data.stat().st_uid != os.geteuid():
            fail(f"The node in {paths.data} is another user's; run this as that user", 2)
        troubles: list[int] = []
        coming, left = arranged(_found(files, troubles))
        for optimiser in left:
            network = optimiser.network[:12]
            _tell(f"{optimiser.path} is the optimiser of network {network}; give both.", troubles)
        importer = _Importer(client, BlobStore(paths.blobs, runs=True), floor_bytes, source)
        done = 0
        for each in coming:
            try:
                done += importer.bring(each)
            except _LeftOutError as error:
                _tell(f"{each.path}: {error}", troubles, error.code)
    print(f"{done} of {len(files)} files are imported.")
    if troubles:
        raise SystemExit(max(troubles))


def _tell(sentence: str, troubles: list[int], code: int = WRONG) -> None:
    print(sentence if sentence.endswith((".", "`")) else f"{sentence}.", file=sys.stderr)
    troubles.append(code)


def _found(files: Sequence[Path], troubles: list[int]) -> "Iterator[Found]":
    """What can be used of some files; says of the others why not."""
    from ringrift.train.brought import BroughtError, look_into

    seen: dict[str, Path] = {}
    for number, path in enumerate(files, start=1):
        if sys.stderr.isatty():  # games are played again, which takes a while
            print(f"\rlooking into file {number} of {len(files)}\033[K\r", end="", file=sys.stderr)
        try:
            found = look_into(path)
        except BroughtError as error:
            _tell(str(error), troubles)
            continue
        if found.sha256 in seen:
            _tell(f"{path} is the same as {seen[found.sha256]}.", troubles)
            continue
        seen[found.sha256] = path
        yield found


def _in_words(text: str) -> str:
    """A text as the cluster takes it: on one line, and not too long."""
    readable = text.encode(errors="replace").decode()
    return " ".join(readable.split())[:LONGEST_SOURCE]


@dataclass(frozen=True, slots=True)
class _Importer:
    """Puts files among those of a node, and has it register them."""

    client: "Client"
    store: "BlobStore"
    floor_bytes: int
    source: str | None

    def bring(self, found: "Games | Network") -> int:
        """Import a file, a network with its optimiser; returns how many files that were."""
        from ringrift.client import NotRunningError, RefusedError
        from ringrift.node.data.blobs import BlobError
        from ringrift.train.brought import Games
        from ringrift.train.records import RecordError

        optimiser = None if isinstance(found, Games) else found.optimiser
        files = [found] if optimiser is None else [found, optimiser]
        new: list[str] = []
        try:
            new = self.store.lacking(file.sha256 for file in files)
            for file in files:
                if file.sha256 in new:
                    self._copy(file.path, file.sha256)
            reply = self.client.act(self._request(found))
        except _LeftOutError:
            self.store.remove(new)
            raise
        except (RecordError, BlobError) as error:
            self.store.remove(new)
            raise _LeftOutError(str(error), WRONG) from error
        except RefusedError as error:
            may_pass = error.status >= 500  # and may have been decided after all
            if not may_pass:
                self.store.remove(new)
            reason = _OLDER if error.status == UNREADABLE else str(error)
            raise _LeftOutError(reason, MAY_PASS if may_pass else WRONG) from error
        except NotRunningError as error:
            raise _LeftOutError(str(error), MAY_PASS) from error
        print(f"{found.path}: {reply.text} (log #{reply.index})")
        return len(files)

    def _request(self, found: "Games | Network") -> ImportGames | ImportNetwork:

        from ringrift.node.worker.workplace import read_facts
        from ringrift.train.brought import Games
        from ringrift.train.header import has_outlook
        from ringrift.wire.actions import ImportGames, ImportNetwork, Shard

        source = _in_words(self.source or found.path.name)
        if isinstance(found, Games):
            facts = read_facts(self.store.path(found.sha256))
            shard = convert(facts, Shard, from_attributes=True)
            return ImportGames(shard, found.written_ms, source)
        state = None if found.optimiser is None else found.optimiser.sha256
        outlook = has_outlook(found.path) or UNSET
        return ImportNetwork(found.config, found.sha256, source, found.parent, state, outlook)

    def _copy(self, path: Path, sha256: str) -> None:
        from ringrift.node.data.blobs import BlobError

        try:
            size, free = path.stat().st_size, shutil.disk_usage(self.store.directory).free
            if free - size < self.floor_bytes:
                raise _LeftOutError(
                    f"the node's disk is too full: {free / 1e9:.1f} GB are free, and "
                    f"{self.floor_bytes / 1e9:.1f} GB are to stay so; make room, then import it",
                    MAY_PASS,
                )
            self.store.copy(path, sha256)
        except BlobError as error:
            raise _LeftOutError(
                "it changed while it was read; import it again", MAY_PASS
            ) from error
        except OSError as error:
            raise _LeftOutError(
                f"it cannot be copied to {self.store.directory} ({error.strerror}); see to that, "
                "then import it again",
                MAY_PASS,
            ) from error
