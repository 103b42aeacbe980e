"""Queue self-play, divide it among game configurations, and choose the models that play it."""
