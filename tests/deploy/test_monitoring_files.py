"""The alert rules and the dashboard match the metrics. Integration tests run them in Prometheus."""

import json
import re

import pytest

from ringrift.node.api.metric_catalog import METRICS, exported_name
from ringrift.serve.messages import Limits, ModelIdentity, ModelStatus
from ringrift.serve.metrics import ServeMetrics
from ringrift.serve.pool import WorkerPool
from ringrift.wire.certificates import SERVER_NAME
from tests.support.deploy.monitoring import DASHBOARD, PROMETHEUS, list_panel_queries

RULES = (PROMETHEUS / "alerts.yml").read_text()
RULE_TESTS = (PROMETHEUS / "alerts_test.yml").read_text()
LABELS = {exported_name(name): {"job", "instance", *spec.labels} for name, spec in METRICS.items()}


def test_every_metric_and_label_in_use_exists() -> None:
    queries = [query for _, query in list_panel_queries()]
    text = "\n".join([RULES, RULE_TESTS, json.dumps(DASHBOARD["templating"]), *queries])
    selectors = re.findall(r"\b(ringrift_\w+)(?:\{(.*?)\})?", text)
    assert {name for name, _ in selectors} - LABELS.keys() == set()
    for name, matchers in selectors:
        assert set(re.findall(r"(\w+)(?:=|!=|!~)", matchers)) <= LABELS[name], name
    for grouping, name in re.findall(r"by \(([\w, ]+)\) \(\s*(ringrift_\w+)", text):
        assert set(grouping.split(", ")) <= LABELS[name], name


def test_move_server_exports_every_series_that_its_rules_watch_from_the_start() -> None:
    status = ModelStatus("builtin", ModelIdentity("hex8_2p", "", None), None)
    metrics = ServeMetrics(WorkerPool(1, Limits(1, 1, 1), None), lambda: (status,))
    exported = re.findall(r"^\w+", metrics.render().decode(), re.MULTILINE)
    watched = re.findall(r"ringrift_serve_\w+", (PROMETHEUS / "serve_alerts.yml").read_text())
    assert watched and set(watched) <= set(exported)


@pytest.mark.parametrize("name", ["alerts", "serve_alerts"])
def test_every_rule_has_a_summary_a_fix_and_tests(name: str) -> None:
    rules = (PROMETHEUS / f"{name}.yml").read_text().split("- alert: ")[1:]
    tests = (PROMETHEUS / f"{name}_test.yml").read_text()
    assert rules
    for rule in rules:
        assert "summary:" in rule and "fix:" in rule
        expectations = re.findall(rf"alertname: {rule.split()[0]}\n.*\n *(.*)", tests)
        assert set(expectations) == {"exp_alerts: []", "exp_alerts:"}, rule


def test_dashboard_does_not_add_up_the_views_of_several_nodes() -> None:
    for title, query in list_panel_queries():
        assert re.match(r"(\d+ \* )?(sum\()?(max|min)\b", query), title
        assert "sum" not in query.removeprefix("sum("), title


def test_dashboard_selects_its_data_source_with_a_variable() -> None:
    assert set(re.findall(r'"uid": "(.*?)"', json.dumps(DASHBOARD["panels"]))) == {"${datasource}"}
    assert DASHBOARD["templating"]["list"][0]["name"] == "datasource"


def test_example_verifies_the_name_in_node_certificates() -> None:
    example = (PROMETHEUS / "prometheus.yml").read_text()
    assert f"server_name: {SERVER_NAME}\n" in example
    assert "insecure_skip_verify" not in example
