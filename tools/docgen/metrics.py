"""Generate the metric reference from the metric catalog."""

from collections.abc import Mapping

from ringrift.node.api import metric_catalog as catalog
from ringrift.serve import metrics as serve
from tools.docgen.markdown import fill_template, format_names, format_table

_COLUMNS = ("Name", "Type", "Labels", "Description")


def render_page() -> str:
    """Return the contents of metrics.md."""
    return fill_template(
        "metrics.md",
        local=_render_table(catalog.LOCAL_METRICS),
        cluster=_render_table(catalog.CLUSTER_METRICS),
        nodes=_render_table(catalog.NODE_METRICS),
        sentinel=_render_table(catalog.SENTINEL_METRICS),
        serve=_render_serve_table(),
    )


def _render_table(metrics: Mapping[str, catalog.MetricSpec]) -> str:
    rows = sorted(
        (
            f"`{catalog.exported_name(name)}`",
            "counter" if spec.is_counter else "gauge",
            format_names(spec.labels),
            spec.description,
        )
        for name, spec in metrics.items()
    )
    return format_table(_COLUMNS, rows)


def _render_serve_table() -> str:
    groups = (
        ("counter", "_total", serve.COUNTERS),
        ("gauge", "", serve.GAUGES),
        ("histogram", "", serve.HISTOGRAMS),
    )
    rows = sorted(
        (f"`{serve.PREFIX}{name}{suffix}`", kind, format_names(spec.labels), spec.description)
        for kind, suffix, specs in groups
        for name, spec in specs.items()
    )
    return format_table(_COLUMNS, rows)
