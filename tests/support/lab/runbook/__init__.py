"""The cluster and the observers of the `runbook` shard."""
