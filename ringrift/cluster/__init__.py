"""The cluster's replicated state and the leader's decisions, without I/O."""
