"""The layers of a session: local state, then hosts, then the etcd and Kubernetes APIs.

Each class extends the previous one, and `pawl.app.session.complete.Session` completes them.
"""
