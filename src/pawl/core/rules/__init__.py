"""Pure rules that the checks, the planner, `decide` and the steps share, such as health, etcd
quorum and version skew."""
