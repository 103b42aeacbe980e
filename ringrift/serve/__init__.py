"""`ringrift serve`: an HTTP server that returns a model's moves (docs/guides/serving.md)."""
