"""The routes that other machines may read without authentication."""

EXPOSED_PATHS = frozenset({"/status", "/health", "/live", "/ready", "/metrics", "/models"})
