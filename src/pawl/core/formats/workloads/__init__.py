"""Builds the workload snapshot from pages of Kubernetes API objects."""
