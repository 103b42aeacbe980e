"""The settings that a saved game stores in addition to its record."""

from pathlib import Path
from typing import Annotated

import msgspec

from ringrift.engine.config import MAX_PLAYERS, EngineError
from ringrift.engine.trace import read_record
from ringrift.player.analysis import DEFAULT_SIMULATIONS, MAX_SIMULATIONS
from ringrift.player.levels import MAX_LEVEL, MIN_LEVEL
from ringrift.wire.decoding import convert

SETTINGS_FIELD = "play"


class Settings(msgspec.Struct, frozen=True):
    """The models' strength, and whether the win estimate is shown."""

    level: Annotated[int, msgspec.Meta(ge=MIN_LEVEL, le=MAX_LEVEL)] | None = None
    simulations: Annotated[int, msgspec.Meta(ge=1, le=MAX_SIMULATIONS)] = DEFAULT_SIMULATIONS
    shows_estimate: bool = True


class _SavedGame(msgspec.Struct):
    settings: Settings | None = msgspec.field(default=None, name=SETTINGS_FIELD)
    resigned: Annotated[int, msgspec.Meta(ge=1, le=MAX_PLAYERS)] | None = None


def read_settings(path: Path, number: int) -> tuple[Settings, int | None]:
    """Return a saved game's settings and the seat that resigned. Raises EngineError."""
    try:
        saved = convert(read_record(path, number), _SavedGame, strict=False)
    except msgspec.ValidationError as error:
        raise EngineError(
            f"Invalid game in {path}: {error}. Correct or remove that field."
        ) from error
    except (OSError, ValueError) as error:
        raise EngineError(f"Cannot read {path}: {error}.") from error
    return saved.settings or Settings(), saved.resigned
