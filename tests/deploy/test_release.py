"""Identifying wheels and git URLs."""

import subprocess
from pathlib import Path

import pytest

from ringrift.build import PACKAGE
from ringrift.deploy.fleet import RefusedRequestError
from ringrift.deploy.release import RELEASE_NAME, GitSource, load_release
from tests.support.deploy.fake_fleet import make_wheel


def test_renamed_wheel_is_identified_by_its_content(tmp_path: Path) -> None:
    path = tmp_path / "ringrift (1).whl"
    path.write_bytes(make_wheel("1a2b3c4.dirty", 12, "cp314-cp314-linux_x86_64"))
    release = load_release(str(path))
    assert (release.build, release.newest_format) == ("0.2.0+1a2b3c4.dirty", 12)
    assert release.filename == "ringrift-0.2.0-cp314-cp314-linux_x86_64.whl"
    assert release.python == "==3.14.*"
    assert RELEASE_NAME.fullmatch(release.name)


def test_portable_wheel_keeps_its_python_requirement(tmp_path: Path) -> None:
    path = tmp_path / "ringrift.whl"
    path.write_bytes(make_wheel("1a2b3c4"))
    assert load_release(str(path)).python == "<3.15,>=3.11"


@pytest.mark.parametrize(
    "content",
    [
        None,
        b"",
        make_wheel("a")[:-30],
        make_wheel("a").replace(b"NEWEST", b"OLDEST"),
        make_wheel("a").replace(b"ringrift-0", b"another1-0"),
        make_wheel("a").replace(b"cli/service", b"cli/another"),
    ],
    ids=["missing", "empty", "truncated", "corrupted", "other project", "too old"],
)
def test_unusable_wheel_is_refused(tmp_path: Path, content: bytes | None) -> None:
    path = tmp_path / "ringrift.whl"
    if content is not None:
        path.write_bytes(content)
    with pytest.raises(RefusedRequestError):
        load_release(str(path))


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("git+https://git.invalid/a.git", GitSource("https://git.invalid/a.git", "HEAD")),
        ("https://git.invalid/a@feature/x", GitSource("https://git.invalid/a", "feature/x")),
        ("git+ssh://git@git.invalid/a@v1", GitSource("ssh://git@git.invalid/a", "v1")),
        ("git@git.invalid:a.git@main", GitSource("git@git.invalid:a.git", "main")),
        ("dist/ringrift.whl", None),
    ],
)
def test_git_url_is_parsed(text: str, expected: GitSource | None) -> None:
    assert GitSource.parse(text) == expected


@pytest.mark.parametrize(
    "text", ["git+https://me:secret@git.invalid/a", "git+https://git.invalid/a@--force", "git+"]
)
def test_credentials_and_options_in_a_git_url_are_refused(text: str) -> None:
    with pytest.raises(RefusedRequestError) as raised:
        GitSource.parse(text)
    assert "secret" not in str(raised.value)


def test_only_an_existing_branch_can_be_followed(tmp_path: Path) -> None:
    git = ["git", "-C", tmp_path, "-c", "user.name=test", "-c", "user.email=test@example.invalid"]
    subprocess.run([*git, "init", "-q", "-b", "main"], check=True)
    subprocess.run([*git, "commit", "-q", "--allow-empty", "-m", "Start"], check=True)
    head = subprocess.check_output([*git, "rev-parse", "HEAD"], text=True).strip()
    assert GitSource(tmp_path.as_uri(), "main").find_branch_head() == head
    with pytest.raises(RefusedRequestError):
        GitSource(tmp_path.as_uri(), "mian").find_branch_head()


def test_this_package_passes_the_check_of_released_operators() -> None:
    # `fleet upgrade` in every release refuses a wheel without this file.
    assert (PACKAGE / "cli/service.py").is_file()
