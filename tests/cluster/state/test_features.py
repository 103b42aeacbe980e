"""Named features follow the state format, and replace format numbers outside `cluster/state/`."""

import re

from ringrift.cluster.state import formats
from ringrift.cluster.state.features import Features
from tests.support.paths import ROOT

FORMAT_READERS = (
    "node/api/views.py",  # Reports the active format.
    "node/health/upgrade.py",  # Reports the progress of an upgrade.
    "node/health/detectors/format_hold.py",  # Names the format that is held.
    "node/health/detectors/old_format.py",  # Names the format that is too old.
    "node/lifecycle/member.py",  # Announces the supported format.
    "node/raft/autopilot.py",  # Raises the format.
    "node/lifecycle/format_snapshot.py",  # Names the file after the format.
    "node/services/environment.py",  # Passes the active format to the self-test of new code.
)


def test_other_packages_use_features_instead_of_format_numbers() -> None:
    names = {name for name, value in vars(formats).items() if type(value) is int} - {
        "NEWEST",
        "MIN_WORKING_FORMAT",
    }
    constant = re.compile(rf"formats(\.| import (\([^)]*|[^\n]*))\b({'|'.join(names)})\b")
    offenders: list[str] = []
    for path in (ROOT / "ringrift").rglob("*.py"):
        name = path.relative_to(ROOT / "ringrift").as_posix()
        # The simulator's checkers and fault plans are about formats.
        if not name.startswith(("cluster/state/", "sim/")):
            source = path.read_text()
            reads_format = "current.format" in source and not name.endswith(FORMAT_READERS)
            if constant.search(source) or reads_format:
                offenders.append(name)
    assert offenders == []


def test_feature_begins_with_its_format() -> None:
    assert not Features(formats.STORED_TITLES - 1).stored_titles
    assert Features(formats.STORED_TITLES).stored_titles
    assert Features.stored_titles.since == formats.STORED_TITLES
