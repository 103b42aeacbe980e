"""Operator actions in older state formats."""

import pytest

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import IMPORTS, LOOKAHEAD_MODELS, LOOKAHEAD_VERSION_2
from ringrift.node.net.access import RequestError
from ringrift.wire.actions import (
    AddTraining,
    ImportNetwork,
)
from tests.node.api.test_actions import (
    import_action,
    make_handler,
)
from tests.support.cluster.state.cluster import (
    Ledger,
    make_abilities,
    make_boot,
    sha,
)


async def test_import_requires_supporting_state_format() -> None:
    ledger = Ledger.bootstrap(state_format=IMPORTS - 1)
    before = ledger.state.index
    with pytest.raises(RequestError, match="format"):
        await make_handler(ledger).act(import_action(7))
    assert ledger.state.index == before


async def test_lookahead_model_import_requires_supporting_state_format() -> None:
    scout = ImportNetwork("hex8_2p", sha(8), "laptop", outlook=True)
    with pytest.raises(RequestError, match="format"):
        await make_handler(Ledger.bootstrap(state_format=LOOKAHEAD_MODELS - 1)).act(scout)
    ledger = Ledger.bootstrap(LOOKAHEAD_MODELS)
    await make_handler(ledger).act(scout)
    assert sha(8) in ledger.state.models.rows


async def test_lookahead_version_2_import_requires_supporting_state_format() -> None:
    scout = ImportNetwork("hex8_2p", sha(8), "laptop", outlook=True, lookahead_version=2)
    with pytest.raises(RequestError, match="format"):
        await make_handler(Ledger.bootstrap(LOOKAHEAD_VERSION_2 - 1)).act(scout)
    ledger = Ledger.bootstrap()
    await make_handler(ledger).act(scout)
    assert sha(8) in ledger.state.models.rows


@pytest.mark.parametrize(("node", "needs_gpu"), [(None, True), ("n", False)])
async def test_explicit_node_overrides_gpu_requirement(node: str | None, needs_gpu: bool) -> None:
    ledger = Ledger.bootstrap(LOOKAHEAD_MODELS)
    metadata = make_boot(abilities=make_abilities(gpu="H100"))
    ledger.do(c.JoinMember(node="g", name="g", boot_record=metadata))
    ledger.register(1)
    large = c.ImportNetwork(
        config="hex8_2p", model=sha(8), bytes=27_000_000, parent=None, state=None, source="x",
        by="n",
    )  # fmt: skip
    ledger.do(large)
    reply = await make_handler(ledger).act(AddTraining(config="hex8_2p", node=node))
    assert ledger.state.work.rows[reply.index].needs.gpu == needs_gpu
