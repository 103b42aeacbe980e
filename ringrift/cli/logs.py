"""The `logs` command."""

from ringrift.cli.target import LOCAL_NODE, Target, open_client


def logs(*, target: Target = LOCAL_NODE) -> None:
    """Print the log of a node or job."""
    with open_client(target) as client:
        for line in client.logs().lines:
            print(line.text)
