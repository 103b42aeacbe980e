"""The interpreter for scenario scripts: each `> command` line is followed by its expected trace.

    nodes a b c [timing=local] [seed=1]   start voters with empty logs
    joiner d                              start a node with no configuration
    boot a term=3 vote=b log=1,1,2        restart a with this disk state (log lists entry terms)
    advance 350ms | run 350ms             advance time, holding | delivering messages
    tick a, campaign a                    advance to a's next timer and tick only a
    elect a                               campaign a, deliver, tick a, deliver
    deliver | drop                        deliver until idle | drop all messages
    deliver a->b | drop a->b | repeat …   only from a to b; add `first` or `last` to select one
    partition a | b c, cut a->b, heal     break or restore links
    nosync a, flush a, sync a             stop syncing | sync once | resume syncing
    crash a, restart a                    a crash loses unsynced writes
    forget a 1                            make a's disk lose the durable entries after index 1
    propose a x y, read a, transfer a b   propose, read or transfer leadership on a
    add a d, remove a b                   make a change the voters
    compact a [5]                         snapshot and compact the applied entries (up to 5)
    show [a …]                            print node state
    quietly COMMAND                       run a command without a trace

A message appears as `a -> b` when sent and `a => b` when delivered, with its effects indented.
"""

from collections.abc import Callable, Iterator, Sequence

from ringrift.node.raft.core import Proposal
from ringrift.node.raft.ready import HardState, SnapshotMetadata
from ringrift.node.raft.timing import TIMINGS, Profile, Timing
from ringrift.wire.raft import NO_SESSION, Entry, Voters
from tests.support.sim.lockstep import DiskState, Lockstep, Packet, Snapshot
from tests.support.sim.script_format import format_node

PROMPT = "> "

MAX_DELIVERIES = 2_000
"""Delivering more messages than this without becoming idle indicates a livelock."""

_PROFILES: dict[str, Profile] = {"local": "local", "lan": "lan", "wan": "wan"}


class ScriptError(Exception):
    """A script contains an invalid command."""


def retrace(text: str) -> str:
    """Run a script and return it with regenerated traces, keeping comments and commands."""
    return "\n".join(_generate_lines(text.splitlines())) + "\n"


def _generate_lines(lines: Sequence[str]) -> Iterator[str]:
    script = Script()
    for line in lines:
        if line.startswith(PROMPT):
            yield line
            try:
                yield from script.run(line.removeprefix(PROMPT))
            except (KeyError, ValueError, IndexError) as error:
                raise ScriptError(f"invalid command {line}: {error!r}") from error
        elif line.startswith("#") or not line.strip():
            yield line


class Script:
    """The state of a running script."""

    def __init__(self) -> None:
        self._cluster = Lockstep(TIMINGS["local"], "1")
        self._voters: Voters = ()
        self._reads = 0
        self._commands: dict[str, Callable[[Sequence[str]], None]] = {
            "nodes": self._start_nodes,
            "joiner": lambda args: self._cluster.add(args[0], _make_empty_disk(())),
            "boot": self._boot,
            "advance": lambda args: self._cluster.advance(
                self._cluster.now + _parse_duration(args[0])
            ),
            "run": self._run,
            "tick": self._tick,
            "campaign": self._tick,
            "elect": self._elect,
            "deliver": self._deliver,
            "drop": self._drop,
            "repeat": self._repeat,
            "partition": self._partition,
            "cut": lambda args: self._cluster.cuts.add(_parse_link(args[0])),
            "heal": lambda _: self._cluster.cuts.clear(),
            "nosync": lambda args: self._set_auto_sync(args[0], False),
            "flush": lambda args: self._cluster.flush(args[0]),
            "sync": lambda args: self._set_auto_sync(args[0], True),
            "crash": lambda args: self._cluster.crash(args[0]),
            "restart": lambda args: self._cluster.start(args[0]),
            "forget": lambda args: self._cluster.servers[args[0]].disk.lose_entries(int(args[1])),
            "propose": self._propose,
            "read": self._read,
            "transfer": self._transfer,
            "add": lambda args: self._change(args[0], args[1], add=True),
            "remove": lambda args: self._change(args[0], args[1], add=False),
            "compact": self._compact,
        }

    def run(self, command: str) -> list[str]:
        """Run one command and return its trace."""
        name, *args = command.split()
        if name == "quietly":
            self.run(" ".join(args))
            return []
        if name == "show":
            return list(self._show(args))
        if name not in self._commands:
            raise ValueError(f"unknown command {name}")
        self._commands[name](args)
        return self._cluster.take_trace()

    # Nodes.

    def _start_nodes(self, args: Sequence[str]) -> None:
        names = tuple(word for word in args if "=" not in word)
        options = _parse_options(args)
        timing: Timing = TIMINGS[_PROFILES[options.get("timing", "local")]]
        self._cluster = Lockstep(timing, options.get("seed", "1"))
        self._voters = names
        for name in names:
            self._cluster.add(name, _make_empty_disk(names))

    def _boot(self, args: Sequence[str]) -> None:
        name, options = args[0], _parse_options(args)
        disk = _make_empty_disk(self._voters)
        disk.hard_state = HardState(int(options.get("term", 0)), options.get("vote"))
        terms = [int(term) for term in options.get("log", "").split(",") if term]
        disk.entries = [
            Entry(offset + 1, term, 0, NO_SESSION, 0, b"old") for offset, term in enumerate(terms)
        ]
        self._cluster.add(name, disk)

    def _set_auto_sync(self, name: str, syncs: bool) -> None:
        self._cluster.servers[name].syncs = syncs
        if syncs:
            self._cluster.flush(name)

    def _show(self, names: Sequence[str]) -> Iterator[str]:
        for name in names or self._cluster.servers:
            raft = self._cluster.servers[name].raft
            yield f"{name}  {'down' if raft is None else format_node(raft)}"

    # Time and messages.

    def _tick(self, args: Sequence[str]) -> None:
        cluster, name = self._cluster, args[0]
        cluster.now = max(cluster.now, cluster.next_timer(name))
        cluster.tick(name)

    def _elect(self, args: Sequence[str]) -> None:
        for _ in range(2):
            self._tick(args)
            self._deliver(())

    def _run(self, args: Sequence[str]) -> None:
        cluster = self._cluster
        end = cluster.now + _parse_duration(args[0])
        while cluster.now < end:
            self._deliver(())
            alive = [name for name, server in cluster.servers.items() if server.raft is not None]
            cluster.advance(
                min([end, *(max(cluster.now, cluster.next_timer(name)) for name in alive)])
            )
        self._deliver(())

    def _select_packets(self, args: Sequence[str]) -> list[Packet]:
        """Select all messages, those on a link (`a->b`), or the `first` or `last` on a link."""
        if not args:
            return list(self._cluster.in_flight)
        sender, to = _parse_link(args[0])
        packets = [one for one in self._cluster.in_flight if (one.sender, one.to) == (sender, to)]
        if args[1:] == ["first"]:
            return packets[:1]
        return packets[-1:] if args[1:] == ["last"] else packets

    def _deliver(self, args: Sequence[str]) -> None:
        if args:
            for packet in self._select_packets(args):
                self._cluster.deliver(packet)
            return
        for _ in range(MAX_DELIVERIES):
            if not self._cluster.in_flight:
                return
            self._cluster.deliver(self._cluster.in_flight[0])
        raise AssertionError("message delivery did not terminate")

    def _drop(self, args: Sequence[str]) -> None:
        for packet in self._select_packets(args):
            self._cluster.in_flight.remove(packet)

    def _repeat(self, args: Sequence[str]) -> None:
        for packet in self._select_packets(args):
            self._cluster.repeat(packet)

    def _partition(self, args: Sequence[str]) -> None:
        sides = [side.split() for side in " ".join(args).split("|")]
        self._cluster.cuts |= {
            (a, b)
            for one in sides
            for other in sides
            if one is not other
            for a in one
            for b in other
        }

    # Requests.

    def _propose(self, args: Sequence[str]) -> None:
        name, *commands = args
        proposals = [_make_proposal(command) for command in commands]
        self._cluster.act(name, lambda raft: raft.propose(proposals))

    def _read(self, args: Sequence[str]) -> None:
        self._reads += 1
        token = self._reads
        self._cluster.act(args[0], lambda raft: raft.read_index(token))

    def _transfer(self, args: Sequence[str]) -> None:
        name, to = args
        self._cluster.act(name, lambda raft: raft.transfer_leadership(to, self._cluster.now))

    def _change(self, name: str, other: str, *, add: bool) -> None:
        cluster = self._cluster
        voters = set(cluster.get_raft(name).log.voters)
        changed = tuple(sorted(voters | {other} if add else voters - {other}))
        cluster.act(name, lambda raft: raft.change_voters(changed, _make_proposal(""), cluster.now))

    def _compact(self, args: Sequence[str]) -> None:
        name, *index = args
        through = int(index[0]) if index else self._cluster.get_raft(name).log.applied
        self._cluster.compact(name, through)


def _make_empty_disk(voters: Voters) -> DiskState:
    origin = SnapshotMetadata(voters=voters)
    return DiskState(Snapshot(origin), origin)


def _make_proposal(command: str) -> Proposal:
    return Proposal(0, NO_SESSION, 0, command.encode())


def _parse_options(args: Sequence[str]) -> dict[str, str]:
    pairs = [word.partition("=") for word in args if "=" in word]
    return {name: value for name, _, value in pairs}


def _parse_link(word: str) -> tuple[str, str]:
    sender, arrow, to = word.partition("->")
    if not arrow:
        raise ValueError(f"invalid link {word}: expected a->b")
    return sender, to


def _parse_duration(word: str) -> float:
    if word.endswith("ms"):
        return float(word.removesuffix("ms")) / 1_000
    return float(word.removesuffix("s"))
