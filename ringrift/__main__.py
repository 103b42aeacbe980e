"""Run the command line as `python -m ringrift`."""

from pathlib import Path

from ringrift.base.processes import share_working_directory_imports
from ringrift.cli.main import main

if __name__ == "__main__":
    share_working_directory_imports(Path(__file__).parents[1])
    main()
