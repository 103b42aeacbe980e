"""The detectors of problems. Each module has a `detect(scan)` function and performs no I/O."""
