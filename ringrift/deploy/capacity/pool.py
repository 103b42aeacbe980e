"""The settings of a pool: the workers that an autoscaler keeps running."""

from typing import Annotated, Any, Final

import msgspec
from msgspec import Meta

from ringrift.base.paths import IsPath
from ringrift.wire.fleet import MAX_INSTANCES

MAX_TARGET: Final = MAX_INSTANCES // 2
"""Leaves room in a report for workers that are being replaced."""

_Dollars = Annotated[float, Meta(gt=0, le=1e6)]
_Text = Annotated[str, Meta(min_length=1, pattern=r"^[^\x00]*\Z")]
_Path = Annotated[_Text, IsPath()]


class _Table(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    pass


class Budget(_Table, frozen=True, kw_only=True):
    """Spending limits in US dollars.

    Attributes:
        max_price: The highest hourly price of one worker. On Slurm, its actual price.
        hourly: The highest hourly price of all workers together.
        total: The most that the pool may ever spend.
    """

    max_price: _Dollars
    hourly: _Dollars
    total: _Dollars


class SlurmSettings(_Table, frozen=True, kw_only=True):
    """How to submit workers to Slurm.

    Attributes:
        directory: A directory for join tokens and job logs that compute nodes can access.
        options: Additional long options for `sbatch`.
        scratch: The parent of each worker's data directory. Defaults to the job's `$TMPDIR`.
        program: The `ringrift` program on compute nodes. Defaults to the autoscaler's own.
    """

    directory: _Path
    options: tuple[_Text, ...] = ()
    scratch: _Path | None = None
    program: Annotated[_Text, IsPath(when=lambda text: "/" in text)] | None = None


class DstackSettings(_Table, frozen=True, kw_only=True):
    """How to submit workers to a dstack server.

    Attributes:
        task: Additional fields of the task configuration, such as `resources`.
    """

    url: _Text
    project: _Text = "main"
    task: dict[str, Any] = {}


class Pool(_Table, frozen=True, kw_only=True):
    """A pool of identical workers. `docs/guides/slurm.md` describes the fields."""

    name: str
    target: Annotated[int, Meta(ge=0, le=MAX_TARGET)]
    profile: _Text | None = None
    setup: tuple[_Text, ...] = ()
    env: dict[str, str] = {}
    max_duration_s: int = msgspec.field(default=12 * 3_600, name="max_duration")
    join_timeout_s: int = msgspec.field(default=30 * 60, name="join_timeout")
    idle_timeout_s: int = msgspec.field(default=15 * 60, name="idle_timeout")
    silent_timeout_s: int = msgspec.field(default=10 * 60, name="silent_timeout")
    interval_s: int = msgspec.field(default=30, name="interval")
    state_directory: _Path | None = None
    budget: Budget | None = None
    slurm: SlurmSettings | None = None
    dstack: DstackSettings | None = None
