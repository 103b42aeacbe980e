"""Experiments on learning and statistics. Run each as `python -m benchmarks.experiments.NAME`."""
