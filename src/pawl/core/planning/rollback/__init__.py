"""Chooses the target of a rollback, and describes rollbacks. `planning.planner` plans them.

records   the versions that a run replaced
target    the target of a rollback, from the operator's request and those records
caveats   the warnings of a rollback plan
paths     the rollback that an upgrade plan shows for each step
advice    the rollback that a stopped run recommends
restore   the commands that restore an etcd snapshot, as a last resort
"""
