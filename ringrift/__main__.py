"""Run the command line as `python -m ringrift`."""

from ringrift.cli.main import main

if __name__ == "__main__":
    main()
