"""The detectors of problems. Each module here has a `detect(scan)` function and performs no I/O."""
