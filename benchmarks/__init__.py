"""Performance measurements. Run each one as `python -m benchmarks.NAME`."""
