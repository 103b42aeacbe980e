"""The kinds of work that a cluster schedules."""

from typing import Final, Literal, get_args

Kind = Literal["selfplay", "training", "evaluation"]
WORK_KINDS: Final[tuple[Kind, ...]] = get_args(Kind)
