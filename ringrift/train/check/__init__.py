"""The known-answer check, which workers, `ringrift doctor` and the canary of a rollout run."""
