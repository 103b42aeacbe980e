"""`ringrift models transfer`: convert a model to another game configuration."""

from typing import Annotated

from cyclopts import Parameter

from ringrift.cli.shared.models import open_registry
from ringrift.cli.shared.submit import parse_config_name, submit
from ringrift.cli.shared.target import LOCAL_NODE, AsJson, Target, open_client
from ringrift.wire.actions import TransferModel


def transfer(
    config: Annotated[str, Parameter(help="Game configuration that receives the model.")],
    /,
    *,
    source: Annotated[
        str | None,
        Parameter(
            name="--from",
            help="Source model, such as hex8_2p:champion or a hash prefix. Default: the champion "
            "of the most closely related configuration.",
        ),
    ] = None,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Convert a scout model to another board or player count, as a candidate for promotion."""
    from ringrift.registry import parse_reference

    name, source_hash = parse_config_name(config), None
    if source is not None:
        with open_registry(target, "--from") as registry:
            source_hash = registry.find(parse_reference(source, None), live_only=True).sha256
    with open_client(target) as client:
        submit(client, TransferModel(config=name, source=source_hash), as_json=as_json)
