"""Collect the endings, move times and records of a match."""

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass

import msgspec

from ringrift.engine.notation import format_state
from ringrift.engine.state import REASON, REASON_NAMES, Row, Tables
from ringrift.engine.trace import RECORDED, RecordBuilder, Start
from ringrift.train.data.replay import Referee, winning_seat
from ringrift.train.games.player import Player, Position
from ringrift.wire.match_details import Endings, GameEnding, MoveTimes


class MeteredPlayer:
    """A player that measures the time of another player's moves with `clock`."""

    def __init__(self, player: Player, clock: Callable[[], float] = time.thread_time) -> None:
        self._player = player
        self._clock = clock
        self._moves = 0
        self._seconds = 0.0

    @property
    def times(self) -> MoveTimes:
        return MoveTimes(self._moves, self._seconds)

    def choose(self, positions: Sequence[Position]) -> list[int]:
        started = self._clock()
        moves = self._player.choose(positions)
        self._seconds += self._clock() - started
        self._moves += len(moves)
        return moves


@dataclass(frozen=True, slots=True)
class FinishedGame:
    """A match game. `seat` is the lone player's, from 0, and `moves` include the forced ones."""

    opening: int
    seat: int
    start: Row
    moves: list[int]
    final: Row


class MatchLog:
    """The finished games of a job."""

    def __init__(self, tables: Tables) -> None:
        self._tables = tables
        self._games: dict[tuple[int, int], FinishedGame] = {}

    def add(self, game: FinishedGame) -> None:
        self._games[game.opening, game.seat] = game

    def list_endings(self, openings: range) -> Endings:
        return tuple(tuple(map(_describe_ending, self._list_block(it))) for it in openings)

    def build_records(self, openings: range, lone: str, others: str) -> tuple[msgspec.Raw, ...]:
        """Return the recorded games of these openings. `lone` and `others` name the players."""
        referee = Referee(self._tables)
        records: list[msgspec.Raw] = []
        for game in (game for opening in openings for game in self._list_block(opening)):
            start = Start(format_state(self._tables, game.start), "opening")
            moves, _ = referee.format_moves(game.start, game.moves)
            seats = [lone if it == game.seat else others for it in range(self._tables.players)]
            labels = {
                "id": f"match-{lone[:12]}-{others[:12]}-{game.opening}-{game.seat + 1}",
                "policy": "match",
                "seats": ",".join([RECORDED] * len(seats)),
                "models": seats,
            }
            record = labels | RecordBuilder(start).build(list(moves))
            records.append(msgspec.Raw(msgspec.json.encode(record)))
        return tuple(records)

    def _list_block(self, opening: int) -> list[FinishedGame]:
        return [self._games[opening, seat] for seat in range(self._tables.players)]


def _describe_ending(game: FinishedGame) -> GameEnding:
    victory = REASON_NAMES[int(game.final[REASON])]
    assert victory is not None, "A finished game has a reason."
    return GameEnding(winning_seat(game.final) + 1, victory)
