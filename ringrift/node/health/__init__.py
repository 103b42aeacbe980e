"""Node and cluster health: host monitoring, problem detection, state divergence and scores."""
