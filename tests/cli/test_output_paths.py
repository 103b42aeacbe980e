"""An output path that ends in a slash names a directory."""

import pytest

from tests.support.cli import ringrift


@pytest.mark.parametrize(
    "command",
    [("models", "export", "builtin"), ("debug", "--output"), ("operator", "snapshot", "save")],
)
def test_missing_directory_does_not_become_a_file(command, tmp_path):
    result = ringrift(*command, f"{tmp_path}/new/", "--data", tmp_path / "data")
    assert result.returncode == 2
    assert "new/ does not exist" in result.stderr
    assert not (tmp_path / "new").exists()


def test_existing_directory_receives_the_file(tmp_path):
    assert ringrift("models", "export", "builtin", f"{tmp_path}/").returncode == 0
    assert (tmp_path / "hex8_2p-builtin.safetensors").is_file()
