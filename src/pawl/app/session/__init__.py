"""A session provides access to one cluster: its local state, its hosts, and its etcd and Kubernetes
APIs.

Each class extends the previous one, and `pawl.app.session.complete.Session` completes them.
"""
