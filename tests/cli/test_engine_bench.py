"""Test the output and argument validation of `ringrift engine bench`."""

import pytest

from ringrift.cli.engine import bench
from ringrift.cli.main import exit_on_error


@pytest.mark.extended
def test_bench_prints_one_line_per_configuration(capsys: pytest.CaptureFixture[str]) -> None:
    bench("hex8_2p", "square8_3p", seconds=0.05)
    lines = capsys.readouterr().out.splitlines()
    assert [line.split()[0] for line in lines[3:]] == ["hex8_2p", "square8_3p"]
    assert all(" us " in line and " x " in line for line in lines[3:])


@pytest.mark.parametrize(("configs", "seconds", "word"), [(("hex9",), 1, "hex9"), ((), 0, "0")])
def test_invalid_arguments_exit_2_with_one_line(
    configs: tuple[str, ...], seconds: float, word: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit) as ended, exit_on_error():
        bench(*configs, seconds=seconds)
    error = capsys.readouterr().err
    assert ended.value.code == 2 and word in error and len(error.splitlines()) == 1
