"""Locations in the checkout."""

from pathlib import Path

ROOT = Path(__file__).parents[2]
FAKE_JOB = ROOT / "tests/support/jobs/fake_job.py"
