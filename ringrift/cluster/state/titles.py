"""A configuration's two titles, and the rules by which they change hands.

The *champion* is the strongest model. The *CPU champion* is the strongest at equal time on a CPU,
and is the model that is served. Each title has a holder and a history of its own.

    1. A test is for one title, and is recorded with the holder that it started against.
    2. A champion that needs no GPU holds both titles. A GPU champion takes only its own, unless it
       won the CPU title from the previous champion.
    3. A holder that is rolled back or withdrawn gives each of its titles to that title's previous
       holder. The other title stays where it is.
    4. If that would restore a champion that needs no GPU, the CPU champion takes its place.

Without the last rule, the second would discard everything that small models gained under a GPU
champion. The titles are stored because they cannot be inferred from results: a match between equal
architectures looks the same for both.

Before format 18, the CPU title is stored as vacant while the champion needs no GPU, and tests are
not recorded.
"""

from collections.abc import Set as AbstractSet
from typing import Final, NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from ringrift.cluster.state.formats import (
    GPU_MODELS,
    INHERITED_WEIGHTS,
    REJECTED_COPIES,
    SAFE_OPERATIONS,
    SERVED_HISTORY,
    STORED_TITLES,
    TITLES,
)
from ringrift.cluster.state.models import Configs, Model, TitleHistory
from ringrift.cluster.state.tables import Tables
from ringrift.cluster.state.work import GPU_TRACK
from ringrift.wire.actions import TitleName

CHAMPION: Final = "champion"
CPU_CHAMPION: Final = "cpu-champion"
TITLE_NAMES: Final[tuple[TitleName, ...]] = (CHAMPION, CPU_CHAMPION)
MAX_FORMER_HOLDERS: Final = 32
MAX_ROLLED_BACK_HOLDERS: Final = 2
GPU_MODEL_BYTES: Final = 10_000_000
"""The size from which a model needs a GPU. It separates `GPU_ONLY_PRESETS` from the others.

The state machine cannot consult the presets, because they change between releases.
"""
_HISTORY_SINCE: Final[dict[TitleName, int]] = {CHAMPION: SAFE_OPERATIONS, CPU_CHAMPION: TITLES}


class Title(NamedTuple):
    """A title's holder, and its replaced and rolled-back holders, most recent last.

    Attributes:
        untested: The holders that only stood in for a lost one. They can still be withdrawn.
    """

    holder: str | None
    former: tuple[str, ...]
    rolled_back: tuple[str, ...]
    untested: tuple[str, ...] = ()

    def without_former(self, models: AbstractSet[str]) -> Title:
        return self._replace(former=tuple(it for it in self.former if it not in models))

    def restore(self, model: str | None) -> Title:
        """Return the title after its holder is rolled back in favor of a former holder."""
        former = list(self.former)
        while former and former.pop() != model:
            pass
        rolled_back = (*self.rolled_back, *filter(None, [self.holder]))[-MAX_ROLLED_BACK_HOLDERS:]
        return Title(model, tuple(former), rolled_back, self.untested)


Titles = dict[TitleName, Title]


class Rollback(NamedTuple):
    """The models that a rollback rejects, and both titles afterward."""

    rejected: set[str]
    titles: Titles


def needs_gpu(tables: Tables, model: Model) -> bool:
    """Return whether only GPU nodes should play a model.

    In a cluster that has never had a GPU, every model is a CPU model, however large it is.
    """
    if model.track == GPU_TRACK:
        return True
    if model.provenance.bytes < GPU_MODEL_BYTES or tables.parameters.current.format < GPU_MODELS:
        return False
    has_gpu_track = GPU_TRACK in tables.models.list_tracks(model.config)
    return has_gpu_track or any(row.has_gpu for row in tables.members.nodes())


def stores_titles(tables: Tables) -> bool:
    """Return whether the state format keeps a holder for both titles."""
    return tables.parameters.current.format >= STORED_TITLES


def get_title(configs: Configs, config: str, name: TitleName) -> Title:
    row = configs.rows[config]
    if name == CHAMPION:
        return Title(row.champion, row.former_champions or (), row.rolled_back or ())
    history = configs.cpu_histories.get(config) or TitleHistory()
    untested = history.untested or ()
    return Title(row.cpu_champion or None, history.former, history.rolled_back, untested)


def get_titles(configs: Configs, config: str) -> Titles:
    return {name: get_title(configs, config, name) for name in TITLE_NAMES}


def list_holders(configs: Configs, config: str) -> list[str]:
    """Return the holder of each title that has one."""
    return [title.holder for title in get_titles(configs, config).values() if title.holder]


def set_title(tables: Tables, config: str, name: TitleName, title: Title) -> None:
    """Store a title. A history that has always been empty is omitted, as in older formats."""
    configs = tables.configs
    row = configs.rows[config]
    former = title.former[-MAX_FORMER_HOLDERS:]
    if name == CPU_CHAMPION and tables.parameters.current.format >= SERVED_HISTORY:
        # Beside a GPU champion, a model's verdict does not show that it was served.
        older = title.former[:-MAX_FORMER_HOLDERS]
        former = (*(it for it in older if it in tables.models.rows), *former)
    has_history = bool(former or title.rolled_back)
    if name == CHAMPION:
        configs.rows[config] = replace(
            row,
            champion=title.holder,
            former_champions=former if has_history else UNSET,
            rolled_back=title.rolled_back or UNSET,
        )
        return
    configs.rows[config] = replace(row, cpu_champion=title.holder or UNSET)
    untested = tuple(it for it in title.untested if it == title.holder or it in former)
    if has_history or untested or config in configs.cpu_histories:
        configs.cpu_histories[config] = TitleHistory(former, title.rolled_back, untested or UNSET)


def replace_holder(
    tables: Tables, config: str, name: TitleName, model: str | None, *, is_untested: bool = False
) -> None:
    """Set a title's holder, and remember the previous holder for a rollback."""
    holder, former, rolled_back, untested = get_title(tables.configs, config, name)
    is_repeated = stores_titles(tables) and holder == model
    has_history = tables.parameters.current.format >= _HISTORY_SINCE[name]
    if holder is not None and has_history and not is_repeated:
        former = (*former, holder)
    if name == CPU_CHAMPION and model is None and not stores_titles(tables):
        former = ()  # The champion holds this title again, and its history is the newer one.
    untested = tuple(it for it in untested if it != model)
    if model is not None and is_untested:
        untested = (*untested, model)
    set_title(tables, config, name, Title(model, former, rolled_back, untested))


def fill_cpu_titles(tables: Tables) -> None:
    """Store the CPU titles, and their histories, that formats before 18 left implicit."""
    rows = tables.models.rows
    for config, row in sorted(tables.configs.rows.items()):
        title = get_title(tables.configs, config, CPU_CHAMPION)
        small = [
            sha256
            for sha256 in (*(row.former_champions or ()), row.champion)
            if sha256 is not None and sha256 in rows and not needs_gpu(tables, rows[sha256])
        ]
        if row.champion in small:
            title = title._replace(holder=row.champion, former=tuple(small[:-1]))
        elif title.holder is not None:
            earlier = (it for it in small if it != title.holder and it not in title.former)
            title = title._replace(former=(*earlier, *title.former))
        set_title(tables, config, CPU_CHAMPION, title)


def plan_rollback(
    tables: Tables, holder: Model, name: TitleName, previous: Model | None
) -> Rollback:
    """Return the outcome of rolling back a title's holder in favor of its `previous` holder."""
    titles = get_titles(tables.configs, holder.config)
    survivor = _find_survivor(tables, holder, previous) if stores_titles(tables) else previous
    rejected = _find_models_to_reject(tables, holder, survivor)
    if name == CPU_CHAMPION:
        rejected -= {titles[CHAMPION].holder}
        # A later rollback of the champion must not restore a model that this one rejects.
        titles[CHAMPION] = titles[CHAMPION].without_former(rejected)
    restored = None if previous is None else previous.sha256
    titles[name] = titles[name].without_former(rejected).restore(restored)
    if name == CHAMPION and stores_titles(tables):
        titles = withdraw_holders(tables, titles, rejected | {holder.sha256})
    return Rollback(rejected, titles)


def withdraw_holders(tables: Tables, titles: Titles, withdrawn: AbstractSet[str]) -> Titles:
    """Return the titles without the `withdrawn` models, by the last two rules."""
    rows = tables.models.rows
    remaining: Titles = {}
    for name, title in titles.items():
        kept = title.without_former(withdrawn)
        if kept.holder in withdrawn:
            usable = (it for it in reversed(kept.former) if it in rows and not rows[it].rolled_back)
            kept = kept.restore(next(usable, None))
        remaining[name] = kept
    champion = remaining[CHAMPION]
    cpu = remaining[CPU_CHAMPION]
    if champion.holder == cpu.holder or (
        champion.holder and needs_gpu(tables, rows[champion.holder])
    ):
        return remaining
    if cpu.holder is None:
        remaining[CPU_CHAMPION] = cpu._replace(holder=champion.holder)
    else:
        former = (*champion.former, *filter(None, [champion.holder]))
        remaining[CHAMPION] = champion._replace(holder=cpu.holder, former=former)
    return remaining


def _find_survivor(tables: Tables, holder: Model, previous: Model | None) -> Model | None:
    """Return the newest restored model that could descend from the holder, and must survive it."""
    restored: list[Model] = []
    if previous is not None:
        has_replaced_it = holder.verdict is not None and holder.verdict.against == previous.sha256
        # A model of another track can be newer without being related.
        if previous.track == holder.track or not has_replaced_it:
            restored.append(previous)
    cpu = get_title(tables.configs, holder.config, CPU_CHAMPION)
    if cpu.holder == holder.sha256 and cpu.former:
        served = tables.models.rows.get(cpu.former[-1])
        if served is not None and served.track == holder.track:
            restored.append(served)
    return max(restored, key=lambda model: model.generation, default=None)


def _outlives_rollback(tables: Tables, model: Model) -> bool:
    """Return whether a model began another architecture's track, which has since won a title."""
    parent = tables.models.rows[model.parent or ""]
    names = {it.provenance.architecture or None for it in (model, parent)} - {None}
    state_format = tables.parameters.current.format
    if state_format < INHERITED_WEIGHTS or model.track == parent.track or len(names) < 2:
        return False
    if state_format < REJECTED_COPIES:
        return True
    titles = get_titles(tables.configs, model.config).values()
    winners = {it for t in titles for it in (t.holder, *t.former) if it not in t.untested}
    return any(
        it.track == model.track and it.generation >= model.generation and not it.rolled_back
        for sha256 in winners
        if (it := tables.models.rows.get(sha256 or "")) is not None
    )


def _find_models_to_reject(tables: Tables, holder: Model, previous: Model | None) -> set[str]:
    """Return the holder and its descendants, except the lineage of the restored holder."""
    restored_generation = 0 if previous is None else previous.generation
    rejected = {holder.sha256}
    for model in tables.models.for_config(holder.config):
        is_descendant = model.parent in rejected and model.generation > restored_generation
        if is_descendant and not _outlives_rollback(tables, model):
            rejected.add(model.sha256)
    # When a former champion was promoted a second time, its first promotion remains valid.
    if previous is not None and holder.generation < restored_generation and holder.promoted:
        assert holder.verdict is not None
        if holder.verdict.against != previous.sha256:
            rejected.remove(holder.sha256)
    return rejected
