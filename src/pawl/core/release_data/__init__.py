"""Release data: facts about Kubernetes and etcd releases, derived from their source code.

The rows module defines the row types, store loads the tables lazily, corrections validates user
overrides, and queries provides the lookups. This package never accesses a cluster. See
docs/how-to/release-data.md.
"""
