"""Webhook alerts: which voter sends them, what it sends, and what was already sent."""
