"""The routes that the migration guide and the security page name exist."""

import re

from tests.support.manual import PACKAGE, ROOT, read_source
from tests.support.node.api.exposure import EXPOSED_PATHS

GUIDE = (ROOT / "docs/guides/migration.md").read_text()


def test_routes_exist():
    paths = re.findall(r'ApiRoute\(\s*"GET",\s*"(.*?)"', read_source(PACKAGE / "node"))
    documented = set(re.findall(r"`GET (.*?)`", GUIDE))
    assert documented and documented <= set(paths)


def test_exposed_routes_are_documented():
    page = (ROOT / "docs/reference/security.md").read_text()
    text = page.partition("Other machines can read")[2].partition(".")[0]
    assert set(re.findall(r"`(/\w+)`", text)) == EXPOSED_PATHS
