"""Queue matches, and take each candidate to a verdict."""
