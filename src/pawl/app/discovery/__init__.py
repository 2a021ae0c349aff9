"""Generate a pawl.yaml from a kubeconfig and an SSH user.

Only the `read` module contacts the cluster. The other modules are pure functions that derive from
its results which tool manages the cluster, which hosts exist, how the components are installed, and
which load balancer is in front of the API servers.
"""
