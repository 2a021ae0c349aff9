"""Schedule a rollout across many clusters, using waves, concurrency limits and maintenance
windows."""
