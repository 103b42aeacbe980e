"""Record everything that a sequence of commands stores in the replicated state."""

import hashlib
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from unittest.mock import patch

import msgspec
from msgspec.structs import replace

from ringrift.cluster.state import commands as c
from ringrift.cluster.state import formats
from ringrift.cluster.state.results import Applied, Result
from ringrift.cluster.state.snapshot import Loader
from ringrift.cluster.state.state import ClusterState
from ringrift.wire.raft import Entry
from tests.support.cluster.state.cluster import CLUSTER_ID, CONFIG, Ledger, make_boot


def stored(text) -> str:
    """Return text as it is stored, so that rewording a message template changes no transcript."""
    return text if isinstance(text, str) else msgspec.json.encode(text).decode()


class Transcript(Ledger):
    """A ledger that records each command's result, audit line, work errors and state digest.

    It starts in the given state format with one voter-eligible member, "n", and one configuration.
    """

    def __init__(self, state_format: int) -> None:
        super().__init__()
        self.format = state_format
        self.lines: list[str] = []
        self._errors: dict[int, str | None] = {}
        self.submit(0, 0, c.OpenSession(owner="n", boot=1))
        self.join("n")
        self.do(c.SetConfigMode(config=CONFIG, mode="active", by="n"))
        self.do(c.RaiseFormat(format=state_format, by="n"))

    def join(self, node: str, key: str | None = None, **boot_fields: object) -> Result:
        boot = replace(make_boot(supports=self.format), **boot_fields)
        return self.do(c.JoinMember(node=node, name=node, boot_record=boot, key=key))

    def twice(self, command: c.Command) -> None:
        self.do(command)
        self.do(command)

    def set_voters(self, *voters: str) -> None:
        self.seq += 1
        self._apply(1, self.seq, c.ChangeVoters(by="n"), voters)

    @contextmanager
    def limit(self, name: str, value: object) -> Iterator[None]:
        """Lower a size limit temporarily. Refusals quote the real value, so record that too."""
        modules = [
            module
            for path, module in sys.modules.items()
            if path.startswith("ringrift.cluster.state.") and name in vars(module)
        ]
        self.lines.append(f"limit {getattr(modules[0], name)} lowered to {value}")
        with ExitStack() as patches:
            for module in modules:
                patches.enter_context(patch.object(module, name, value))
            yield

    def _apply(
        self, session: int, seq: int, command: c.Command, voters: tuple[str, ...] | None = None
    ) -> Applied:
        formats.require(command, self.state.parameters.current.format)
        index = self.state.index + 1
        at_ms = 1000 + self.clock_offset_ms + index
        entry = Entry(index, 1, at_ms, session, seq, c.encode_command(command), voters)
        self.entries.append(entry)
        applied = self.state.apply(entry)
        tag, result = command.__struct_config__.tag, msgspec.json.encode(applied.result).decode()
        self.lines.append(f"{index:3} {self.state.digest()[:12]} {tag} {result}")
        if audit := self.state.audit.rows.get(index):
            self.lines.append(f"      audit: {audit.action} -> {stored(audit.result)}")
        for number, item in sorted(self.state.work.rows.items()):
            if item.error not in (None, self._errors.get(number)):
                self.lines.append(f"      error of #{number}: {stored(item.error)}")
            self._errors[number] = item.error
        return applied


class RestoringTranscript(Transcript):
    """A transcript whose state is checked and restored from a snapshot after every command."""

    def _apply(self, *arguments) -> Applied:
        applied = super()._apply(*arguments)
        self.state.check()
        loader = Loader(CLUSTER_ID)
        for chunk in self.state.snapshot(CLUSTER_ID):
            loader.feed(chunk)
        self.state = ClusterState.from_snapshot(loader)
        return applied


Scenario = Callable[[Transcript], None]


def run(scenario: Scenario, state_format: int, kind: type[Transcript] = Transcript) -> list[str]:
    """Return the transcript of a scenario in one state format."""
    log = kind(state_format)
    scenario(log)
    return log.lines


def render(scenario: Scenario, first_format: int, last_format: int) -> str:
    """Return the transcript in the scenario's first format, then its hash in each later one."""
    lines = [f"format {first_format}", *run(scenario, first_format)]
    for state_format in range(first_format + 1, last_format + 1):
        checksum = hashlib.sha256("\n".join(run(scenario, state_format)).encode()).hexdigest()
        lines.append(f"format {state_format}: {checksum}")
    return "\n".join(lines) + "\n"
