"""Queue training jobs, and retire the shards and models that training no longer needs."""
