"""The banner that shows join requests above every page."""

from typing import Final

from ringrift.present.nodes import describe_join_request
from ringrift.tui.dashboard.state import ClusterData
from ringrift.tui.draw.lines import Line, accent, dim, join, strong, warn

MAX_LISTED: Final = 2


def draw_join_banner(data: ClusterData) -> list[Line]:
    """List the oldest requests, starting with the request that the keys apply to."""
    selected = data.next_join_request
    requests = sorted(data.join_requests.values(), key=lambda each: each.code != selected)
    lines = [
        join(
            accent(" ▸ ") if each.code == selected else "   ",
            strong(each.code),
            warn(f"  {describe_join_request(each)}"),
        )
        for each in requests[:MAX_LISTED]
    ]
    if (hidden := len(requests) - MAX_LISTED) > 0:
        lines.append(join(dim(f"   {hidden} more; `ringrift admit` lists all join requests")))
    return lines
