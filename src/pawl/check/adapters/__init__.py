"""Adapters for the compatibility checks: manifests, the Kubernetes API, hosts and notifiers."""
