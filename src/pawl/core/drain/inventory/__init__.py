"""Analysis of a cluster's workloads: their roles, dependencies and PodDisruptionBudgets."""
