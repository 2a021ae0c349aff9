"""Simulates the Kubernetes scheduler to check that every moved pod fits on a remaining node."""
