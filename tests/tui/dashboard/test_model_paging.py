"""The dashboard loads the details of recent models, and only summaries of the others."""

from msgspec.structs import replace

from ringrift.node.api.model_listing import select_models
from ringrift.tui.dashboard import queries
from ringrift.wire.views import ModelQuery, ModelsView
from tests.support.tui.dashboard import PureDashboard
from tests.support.tui.synthetic_cluster import SyntheticCluster


class PagingNode:
    """Serves many copies of a synthetic model, as a node that supports paging does."""

    def __init__(self, view: ModelsView, count: int) -> None:
        self.template = next(it for it in view.models if it.verdict and it.verdict.checks)
        self.view = view
        self.requests: list[ModelQuery] = []
        self.publish(count, champion=1)

    def publish(self, count: int, champion: int) -> None:
        models = tuple(
            replace(
                self.template,
                sha256=f"{number:04x}" * 16,
                generation=number,
                status="champion" if number == champion else "retired",
            )
            for number in range(1, count + 1)
        )
        self.view = replace(self.view, models=models, counts={self.template.config: count})

    def select(self, query: ModelQuery) -> ModelsView:
        self.requests.append(query)
        return replace(self.view, models=tuple(select_models(self.view, query)))

    async def models(self, query: ModelQuery) -> ModelsView:
        return self.select(query)


async def test_history_is_fetched_only_when_it_is_needed() -> None:
    node = PagingNode(SyntheticCluster().models(), 20)
    index = None

    async def poll() -> bool:
        nonlocal index
        node.requests.clear()
        index = await queries.MODELS.fetch(node, index)
        assert [(it.sha256, it.status) for it in index.view.models] == [
            (it.sha256, it.status) for it in node.view.models
        ]
        return queries.MODEL_HISTORY in node.requests

    assert not await poll()
    node.publish(100, champion=1)
    assert await poll()
    node.publish(101, champion=1)
    assert not await poll()
    node.publish(101, champion=101)
    assert await poll()
    node.view = replace(node.view, at=node.view.at + queries.HISTORY_INTERVAL_S)
    assert await poll()


def test_old_model_shows_its_checks() -> None:
    cluster = SyntheticCluster()
    node = PagingNode(cluster.models(), 100)
    cluster.models = node.select
    dashboard = PureDashboard(cluster, "models", (200, 60))
    dashboard.press("end", "up", "enter")
    assert ModelQuery(model=node.view.models[1].sha256) in node.requests
    assert node.template.verdict.checks[0].name in dashboard.text
