"""The records of an evaluation panel: its tasks, agreed results, evidence and certificate.

These structs are stored in the replicated state, and `Evidence` is signed. A new field requires a
new state format, and must be unset by default so that existing certificates stay valid.
"""

from typing import Annotated, Final, Literal

import msgspec
from msgspec import UNSET, Meta, UnsetType

from ringrift.base.config_names import count_players
from ringrift.wire.job import SERVED_SEED_PREFIX, ConfigName, RunId, Sha256, Simulations

MIN_PANEL_SIZE: Final = 3
MAX_PANEL_SIZE: Final = 13
MAX_STAGES: Final = 40
MAX_PREDECESSORS: Final = 16
MAX_TASK_GAMES: Final = 600
MIN_STRAGGLER_TIMEOUT_S: Final = 300.0
STRAGGLER_TIMEOUT_FACTOR: Final = 16
"""A task takes ten times as long on a saturated GPU, and a missing result lengthens the test."""

Name = Annotated[str, Meta(min_length=1, max_length=64)]
PublicKey = Annotated[str, Meta(pattern=r"^[0-9a-f]{64}\Z")]
Signature = Annotated[str, Meta(pattern=r"^[0-9a-f]{128}\Z")]
Position = Annotated[int, Meta(ge=0, lt=MAX_PANEL_SIZE)]
"""A member's position in its panel."""
Count = Annotated[int, Meta(ge=0, le=1_000_000)]
Histogram = Annotated[tuple[Count, ...], Meta(min_length=3, max_length=5)]
GameNumbers = Annotated[tuple[Count, ...], Meta(max_length=MAX_TASK_GAMES)]
"""Games of a match. Game `opening * seats + seat` has the candidate in that seat."""

StageKind = Literal["match", "audit", "investigation"]


def compute_quorum(members: int) -> int:
    """Return the size of a supermajority: strictly more than two thirds of the members."""
    return 2 * members // 3 + 1


def count_tolerated_faults(members: int) -> int:
    """Return the largest number of faulty members that is less than a third."""
    return (members - 1) // 3


def compute_straggler_timeout_s(needed_s: float) -> float:
    """Return how long a stage waits for its last members after the first needed `needed_s`."""
    return max(MIN_STRAGGLER_TIMEOUT_S, STRAGGLER_TIMEOUT_FACTOR * needed_s)


class _Row(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, gc=False):
    """A record that is encoded without field names."""


class _Document(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, gc=False):
    """A record that is encoded with field names, because users read it as JSON."""


class PanelMember(_Document, frozen=True, kw_only=True):
    """A member of a panel.

    Attributes:
        node: Its node ID.
        key: Its Ed25519 public key, as hex digits.
        first_stage: The number of stages that were agreed before it took over the seat, if it is
            a replacement.
        predecessors: The other nodes whose results the seat includes.
    """

    node: Name
    key: PublicKey
    first_stage: Count | UnsetType = UNSET
    predecessors: Annotated[tuple[Name, ...], Meta(max_length=MAX_PREDECESSORS)] | UnsetType = UNSET

    @property
    def holders(self) -> tuple[str, ...]:
        """The nodes that have held the seat, ending with the current one."""
        return (*(self.predecessors or ()), self.node)


class Terms(_Document, frozen=True, kw_only=True):
    """What a panel tests and how. Only the members can change while the panel is open.

    Attributes:
        config: The game configuration.
        candidate: The hash of the model under test.
        champion: The hash of the model that it must beat, if there is one.
        seed: The seed of the openings, drawn by the leader after the candidate was published.
        members: The members, in a fixed order.
        attempt: The number of tests that this candidate has started against this champion.
        error: A sequential test's probability of promoting a candidate that equals the champion.
        simulations: Simulations per move. Nodes may use more against the baselines.
        openings: The length of a baseline match.
        champion_baseline: The champion's histogram against the heuristic baseline, if known.
        minimum_games: The `promotion.minimum_games` setting.
        minimum_openings: The `promotion.minimum_openings` setting.
        distinct_share: The `promotion.distinct_share` setting.
        champion_simulations: The champion's simulations per move, in a match at equal time.
    """

    config: ConfigName
    candidate: Sha256
    champion: Sha256 | None
    seed: RunId
    members: Annotated[
        tuple[PanelMember, ...], Meta(min_length=MIN_PANEL_SIZE, max_length=MAX_PANEL_SIZE)
    ]
    attempt: Count = 1
    error: Annotated[float, Meta(ge=1e-12, lt=0.5)] = 0.035
    simulations: Simulations = 32
    openings: Annotated[int, Meta(ge=1, le=10_000)] = 20
    champion_baseline: Histogram | None = None
    minimum_games: int = 40
    minimum_openings: int = 20
    distinct_share: Annotated[float, Meta(ge=0, le=1)] = 0.9
    champion_simulations: Simulations | UnsetType = UNSET

    @property
    def seats(self) -> int:
        return count_players(self.config)

    @property
    def is_served(self) -> bool:
        """Whether the test has a fixed length and plays the served search.

        The seed marks this, because released clients reject new fields.
        """
        return self.seed.startswith(SERVED_SEED_PREFIX)

    def find_position(self, node: str) -> int | None:
        """Return a node's position in the panel, or None if it is not a member."""
        return next((at for at, member in enumerate(self.members) if member.node == node), None)

    def find_seat(self, node: str) -> int | None:
        """Return the position that a node holds or has held, or None if there is none."""
        return next((at for at, member in enumerate(self.members) if node in member.holders), None)


class Task(_Row, frozen=True):
    """Games that one member must play with the candidate against `opponent`.

    In a panel of n, member m owns openings m, m + n, m + 2n and so on, so no member can influence
    which openings another plays.

    Attributes:
        member: The member's position in the panel.
        opponent: A model hash or baseline name.
        skip: The number of the member's openings that earlier tasks covered.
        openings: The number of the member's openings to play.
        replay: Games of other members to play instead.
    """

    member: Position
    opponent: Name
    skip: Count = 0
    openings: Annotated[int, Meta(ge=0, le=MAX_TASK_GAMES)] = 0
    replay: GameNumbers = ()

    def list_games(self, terms: Terms) -> tuple[int, ...]:
        """Return the numbers of the games to play, in the order of the result."""
        return self.replay or tuple(
            (self.member + own * len(terms.members)) * terms.seats + seat
            for own in range(self.skip, self.skip + self.openings)
            for seat in range(terms.seats)
        )


class TaskResult(_Row, frozen=True, tag="panel_task", tag_field="kind"):
    """A member's report on a task.

    Attributes:
        wins: One character per game: "1" if the candidate won it, and "0" otherwise.
        distinct_openings: The number of distinct openings.
        distinct_games: The number of distinct final positions.
        seconds: The job's duration.
    """

    wins: Annotated[str, Meta(pattern=r"^[01]+\Z", max_length=MAX_TASK_GAMES)]
    distinct_openings: Count
    distinct_games: Count
    seconds: Annotated[int, Meta(ge=0, le=7 * 86_400)] = 0

    def count_block_wins(self, seats: int) -> list[int]:
        """Return the candidate's wins in each opening of a task that is not a replay."""
        return [self.wins.count("1", at, at + seats) for at in range(0, len(self.wins), seats)]

    def fits(self, task: Task, terms: Terms) -> bool:
        """Return whether this result covers exactly the games of a task."""
        games = len(task.replay) or task.openings * terms.seats
        openings = len(task.replay) or task.openings
        is_plausible = self.distinct_openings <= openings and self.distinct_games <= games
        return len(self.wins) == games and is_plausible


Tasks = Annotated[tuple[Task, ...], Meta(min_length=1, max_length=64)]
Results = Annotated[tuple[TaskResult | None, ...], Meta(max_length=64)]


class Stage(_Row, frozen=True):
    """Tasks that ran concurrently, and their agreed results. A missing result is None."""

    kind: StageKind
    tasks: Tasks
    results: Results


class MatchTotals(_Document, frozen=True, kw_only=True):
    """One member's agreed results against one opponent.

    Attributes:
        member: The member's position in the panel.
        opponent: A model hash or baseline name.
        histogram: The number of openings in which the candidate won 0, 1, 2… games.
        distinct_openings: The number of distinct openings.
        distinct_games: The number of distinct final positions.
    """

    member: Position
    opponent: Name
    histogram: Histogram
    distinct_openings: Count
    distinct_games: Count


class Evidence(_Document, frozen=True, kw_only=True):
    """Everything that determines a panel's verdict.

    Attributes:
        terms: The panel's terms.
        matches: The agreed results, including those of excluded members.
        excluded: The members whose results were discarded.
        replayed: The number of games that auditors replayed.
        disputed: Whether a result was missing, discarded or not reproduced. The verdict must then
            hold whichever members lied.
    """

    terms: Terms
    matches: Annotated[tuple[MatchTotals, ...], Meta(max_length=3 * MAX_PANEL_SIZE)]
    excluded: Annotated[tuple[Position, ...], Meta(max_length=MAX_PANEL_SIZE)] = ()
    replayed: Count = 0
    disputed: bool = False


class Vote(_Document, frozen=True, kw_only=True):
    """A member's signed vote on promoting the candidate.

    Attributes:
        member: The member's position in the panel.
        approve: Whether the evidence justifies a promotion.
        signature: Its signature of the evidence and `approve`, as hex digits.
    """

    member: Position
    approve: bool
    signature: Signature


Votes = Annotated[tuple[Vote, ...], Meta(max_length=MAX_PANEL_SIZE)]


class Certificate(_Document, frozen=True, kw_only=True):
    """Proof that a supermajority of a panel approved a promotion.

    Attributes:
        evidence: What the members voted on.
        votes: Their votes.
    """

    evidence: Evidence
    votes: Votes
