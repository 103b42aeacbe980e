"""The feedback loops, which adjust self-play and training in response to recent results."""
