"""A cluster keeps its titles and tests as it upgrades to format 18."""

from msgspec import UNSET
from msgspec.structs import replace

from ringrift.cluster.pipeline.models.cpu_champions import find_cpu_champion
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import NEWEST, TITLES
from ringrift.cluster.state.titles import get_titles
from ringrift.wire.actions import SetChampion
from tests.cluster.pipeline.models.test_cpu_champions import GPU_GONE, SETTINGS, appoint, evaluate
from tests.support.cluster.pipeline.evaluation import plan_matches, schedule_evaluations
from tests.support.cluster.pipeline.tracks import Cluster
from tests.support.cluster.state.cluster import CONFIG, match
from tests.support.node.api.operator_actions import perform


def upgrade(cluster):
    for row in list(cluster.state.members.nodes()):
        boot_record = replace(row.boot_record, supports=NEWEST)
        cluster.do(c.JoinMember(node=row.id, name=row.name, boot_record=boot_record))
    cluster.do(c.RaiseFormat(format=NEWEST, by="n"))
    assert cluster.state.features.stored_titles


def test_small_champion_gets_the_cpu_title_with_its_history():
    cluster = Cluster(TITLES)
    first = cluster.row.champion
    second = cluster.train()[""]
    cluster.promote(second)
    assert cluster.row.cpu_champion is UNSET
    assert find_cpu_champion(cluster.state, cluster.row).sha256 == second
    upgrade(cluster)
    titles = get_titles(cluster.state.configs, CONFIG)
    assert [title[:2] for title in titles.values()] == [(second, (first,))] * 2


def test_separate_holders_keep_their_histories_and_the_test_in_progress():
    cluster = Cluster(TITLES)
    older = cluster.row.champion
    cluster.promote(cluster.train()[""])
    first = cluster.row.champion
    cluster.add_gpu()
    cluster.promote(cluster.train()["gpu"])
    appoint(cluster)
    evaluate(cluster, beaten={first})
    champion, served = cluster.row.champion, cluster.row.cpu_champion
    candidate = cluster.train(GPU_GONE)[""]
    *_, chunk = schedule_evaluations(cluster.state, SETTINGS)
    item = cluster.do(chunk).item
    claim = cluster.ledger.claim().claim
    cluster.do(c.CompleteWork(item=item, claim=claim, outcome=match(4, 10, 6)))

    upgrade(cluster)
    assert [title[:2] for title in get_titles(cluster.state.configs, CONFIG).values()] == [
        (champion, (older, first)),
        (served, (older, first)),
    ]
    *_, chunk = plan_matches(cluster.state, SETTINGS)
    assert (chunk.payload.opponent, chunk.payload.first_opening) == (served, 20)
    evaluate(cluster, beaten={served})
    assert (cluster.row.champion, cluster.row.cpu_champion) == (champion, candidate)
    perform(cluster.ledger, SetChampion(config=CONFIG, title="cpu-champion"))
    assert (cluster.row.champion, cluster.row.cpu_champion) == (champion, served)
