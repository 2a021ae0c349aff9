"""Kubernetes API objects, reduced to the fields that pawl uses, and the workload snapshot."""
