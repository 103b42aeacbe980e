"""`ringrift curves`: write learning curves for TensorBoard.

ringrift curves run-a run-b --out logs
ringrift curves --out logs --follow
"""

from functools import partial
from pathlib import Path
from typing import Annotated

from cyclopts import Parameter

from ringrift.base.errors import UserError
from ringrift.cli.shared.options import AsJson, flag
from ringrift.cli.shared.output import Console, json_result
from ringrift.cli.shared.target import LOCAL_NODE, Target, open_registry


def curves(
    *runs: Annotated[
        Path, Parameter(help="Directories of runs, experiments or nodes. Default: the cluster.")
    ],
    out: Annotated[Path, Parameter(help="Log directory for TensorBoard.")],
    follow: Annotated[bool, flag("Keep the curves current until Ctrl-C.")] = False,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Write losses, Elo, speed and game statistics for TensorBoard.

    Reads running and stopped nodes. Each becomes one TensorBoard run, and a step is one self-play
    game. Needs the optional package tensorboard.
    """
    from ringrift.ops.curves.workflow import Sources, find_runs, write_curves
    from ringrift.registry.registry import ModelRegistry

    if runs and target != LOCAL_NODE:
        raise UserError("Pass either directories, or --data, --url and --profile")
    if follow and as_json:
        raise UserError("--follow has no result for --json to print. Remove one of them")

    def list_sources() -> Sources:
        if not runs:
            return {"cluster": partial(open_registry, target)}
        return {
            name: partial(ModelRegistry.for_directory, it) for name, it in find_runs(runs).items()
        }

    with json_result(as_json) as result:
        result["points"] = write_curves(list_sources, out, Console(), follow=follow)
        print(f"Open them with `tensorboard --logdir {out}`.")
