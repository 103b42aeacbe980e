"""The alert rules and the dashboard match the metrics. Integration tests run them in Prometheus."""

import json
import re

from ringrift.node.api.metric_catalog import METRICS, exported_name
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


def test_every_rule_has_a_summary_a_fix_and_tests() -> None:
    rules = RULES.split("- alert: ")[1:]
    assert rules
    for rule in rules:
        assert "summary:" in rule and "fix:" in rule
        expectations = re.findall(rf"alertname: {rule.split()[0]}\n.*\n *(.*)", RULE_TESTS)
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
