"""The options that `learn` and `experiment` share."""

from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from cyclopts import Parameter

from ringrift.base.errors import UserError
from ringrift.cli.shared.options import MODEL_HELP, ModelName
from ringrift.cli.shared.paths import NameOrPath
from ringrift.cli.shared.target import Target, open_registry

if TYPE_CHECKING:
    from ringrift.registry.registry import ModelRegistry

RunConfig = Annotated[
    str | None,
    Parameter(help="Game configuration. Default: the starting model's, or the profile's."),
]
RunProfile = Annotated[
    NameOrPath | None,
    Parameter(help="Built-in profile name or path to a .toml file. Default: the default settings."),
]
Assignments = Annotated[
    tuple[str, ...],
    Parameter(
        name="--set",
        help="Setting as NAME=VALUE, which overrides the profile and variables. Repeatable.",
    ),
]


@Parameter(name="*")
@dataclass(frozen=True, slots=True)
class Start:
    """The model that training starts from, and the node that has it."""

    model: Annotated[
        ModelName | None,
        Parameter(name="--from", help=f"Starting model: {MODEL_HELP}. Default: random weights."),
    ] = None
    data: Annotated[
        Path | None,
        Parameter(help="Data directory of the node that has --from. Default: the local node."),
    ] = None
    url: Annotated[str | None, Parameter(help="URL of the node that has --from.")] = None

    def open_registry(self) -> ModelRegistry:
        if self.model is None and (self.data or self.url):
            raise UserError(
                "--data and --url select the node that has the starting model, so they need "
                "--from. To choose where training writes, use --out"
            )
        return open_registry(Target(None, self.data, self.url))


RANDOM_WEIGHTS = Start()
