"""Create or open a run's directory, and store what its node does not."""

import shutil
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec

from ringrift.base.bounded import MIB
from ringrift.base.errors import UserError
from ringrift.base.text import read_text
from ringrift.base.writing import atomic_write, create_directory
from ringrift.ops.learn.settings import format_profile
from ringrift.ops.learn.start_model import StartModel
from ringrift.settings.directory import NodePaths, read_identity, save_profile_name
from ringrift.settings.schema import Settings
from ringrift.wire.decoding import json_decoder

RECORD_FILE: Final = "learn.json"
PROFILE_FILE: Final = "learn.toml"
START_DIRECTORY: Final = "start"
MODELS_DIRECTORY: Final = "models"


class Limits(msgspec.Struct, frozen=True):
    """When a run stops. Each limit is a total, which includes earlier invocations."""

    elapsed_s: float | None = None
    cpu_s: float | None = None
    games: int | None = None


class RunRecord(msgspec.Struct):
    """A run's origin and usage.

    Attributes:
        elapsed_s: The time for which it ran, without startup and compilation.
        cpu_s: The CPU time of its jobs in that time.
        completed: The limits that it last reached, until it continues.
    """

    config: str
    seed: int
    start: StartModel | None = None
    elapsed_s: float = 0.0
    cpu_s: float = 0.0
    completed: Limits | None = None


@dataclass(frozen=True, slots=True)
class RunDirectory:
    """The files of a run. Methods raise `UserError` if they cannot be read or written."""

    path: Path

    @property
    def profile(self) -> Path:
        return self.path / PROFILE_FILE

    @property
    def start_files(self) -> Path:
        return self.path / START_DIRECTORY

    def get_model_path(self, sha256: str) -> Path:
        return self.path / MODELS_DIRECTORY / f"{sha256}.safetensors"

    def read(self) -> RunRecord | None:
        """Return the run's record, or None if there is no run."""
        file = self.path / RECORD_FILE
        try:
            return json_decoder(RunRecord).decode(read_text(file, MIB))
        except FileNotFoundError:
            return None
        except OSError as error:
            raise UserError(
                f"Cannot read {file} ({error.strerror}). Choose another --out"
            ) from error
        except (msgspec.MsgspecError, UnicodeError) as error:
            raise UserError(
                f"{file} is damaged ({error}). Restore it, or continue the node with "
                f"`ringrift up --data {self.path}`"
            ) from error

    def create(self, record: RunRecord, settings: Settings, start_files: Path | None) -> None:
        """Create a run. Its record is written last, so an interrupted creation is repeated."""
        if read_identity(NodePaths(self.path)) is not None:
            raise UserError(
                f"{self.path} holds a node that `ringrift learn` did not create. To continue its "
                f"model, choose another --out and pass --from champion --data {self.path}"
            )
        try:
            create_directory(self.path, 0o700)
            if start_files is not None:
                shutil.copytree(start_files, self.start_files, dirs_exist_ok=True)
        except OSError as error:
            raise self._build_write_error(error) from error
        self.save_settings(settings)
        self.save(record)

    def save(self, record: RunRecord) -> None:
        self._write(RECORD_FILE, msgspec.json.format(msgspec.json.encode(record)) + b"\n")

    def save_settings(self, settings: Settings) -> None:
        """Save the settings as the node's profile, which `ringrift up --data` then uses too."""
        self._write(PROFILE_FILE, format_profile(settings).encode())
        save_profile_name(NodePaths(self.path), str(self.profile))

    def _write(self, name: str, content: bytes) -> None:
        try:
            with atomic_write(self.path / name) as file:
                file.write(content)
        except OSError as error:
            raise self._build_write_error(error) from error

    def _build_write_error(self, error: OSError) -> UserError:
        return UserError(
            f"Cannot write to {self.path} ({error.strerror}). Fix that, or choose another --out"
        )
