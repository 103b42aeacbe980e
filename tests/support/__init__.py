"""Fakes, harnesses and helper programs that tests and benchmarks share."""
