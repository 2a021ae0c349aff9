"""A compact model of a cluster's workloads, built from Kubernetes API objects."""
