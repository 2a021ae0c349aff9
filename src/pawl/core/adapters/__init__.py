"""Implementations of pawl's interfaces to real external systems, such as SSH hosts, etcd and the
Kubernetes API."""
