"""A configuration's titles: the champion, and the best model that needs no GPU.

Each has a holder and a history. While the champion needs no GPU it holds both, and the CPU title
is stored as vacant.
"""

from typing import Final, NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from ringrift.node.state.models import Configs, TitleHistory
from ringrift.wire.actions import TitleName

CHAMPION: Final = "champion"
CPU_CHAMPION: Final = "cpu-champion"
MAX_FORMER_HOLDERS: Final = 32


class Title(NamedTuple):
    """A title's holder, and its replaced and rolled-back holders, most recent last."""

    holder: str | None
    former: tuple[str, ...]
    rolled_back: tuple[str, ...]


def get_title(configs: Configs, config: str, name: TitleName) -> Title:
    row = configs.rows[config]
    if name == CHAMPION:
        return Title(row.champion, row.former_champions or (), row.rolled_back or ())
    history = configs.cpu_histories.get(config) or TitleHistory()
    return Title(row.cpu_champion or None, history.former, history.rolled_back)


def list_titles(configs: Configs, config: str) -> list[Title]:
    return [get_title(configs, config, CHAMPION), get_title(configs, config, CPU_CHAMPION)]


def set_title(configs: Configs, config: str, name: TitleName, title: Title) -> None:
    """Store a title. A history that has always been empty is omitted, as in older formats."""
    row = configs.rows[config]
    former = title.former[-MAX_FORMER_HOLDERS:]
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
    if has_history or config in configs.cpu_histories:
        configs.cpu_histories[config] = TitleHistory(former, title.rolled_back)
