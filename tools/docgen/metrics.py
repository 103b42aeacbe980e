"""Generate the metric reference by collecting metrics from a status with every field set."""

from msgspec import inspect

from ringrift.node.api.metrics import StatusCollector
from ringrift.wire.views import StatusView
from tools.docgen.markdown import fill_template, format_names, format_table


def render_page() -> str:
    """Return the contents of metrics.md."""
    status = _build_placeholder(inspect.type_info(StatusView))
    assert isinstance(status, StatusView)
    rows = sorted(
        (f"`{sample.name}`", family.type, format_names(sample.labels), family.documentation)
        for family in StatusCollector(status).collect()
        for sample in family.samples[:1]
    )
    table = format_table(("Name", "Type", "Labels", "Description"), rows)
    return fill_template("metrics.md", metrics=table)


def _build_placeholder(kind: inspect.Type) -> object:
    """Build a value without nulls or empty collections, which the collector would skip."""
    match kind:
        case inspect.StructType():
            return kind.cls(**{field.name: _build_placeholder(field.type) for field in kind.fields})
        case inspect.UnionType():
            options = (option for option in kind.types if option != inspect.NoneType())
            return _build_placeholder(next(options))
        case inspect.CollectionType():
            return (_build_placeholder(kind.item_type),)
        case inspect.DictType():
            return {"key": _build_placeholder(kind.value_type)}
        case inspect.LiteralType():
            return kind.values[0]
        case inspect.StrType():
            return "text"
        case _:
            return 1
