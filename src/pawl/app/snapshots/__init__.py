"""Save, inspect and restore etcd snapshots. None of this needs the Kubernetes API."""
