"""Determines the available rollback paths and builds rollback plans.

The plan's text, approvals, `pawl rollback` and the report all use this package.

    undo      how to roll back each kind of step, given the current cluster state
    scope     the changes outside the run that must also be rolled back
    paths     the rollback paths that are available now, cheapest first
    steps     the plan that executes a rollback path
    restore   the commands that restore an etcd snapshot, as a last resort
"""
