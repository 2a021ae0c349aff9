"""Rehearses an upgrade and its rollback on a copy of a cluster's etcd data, in a sandbox.

The entry point is `pawl.rehearsal.launcher.rehearse`, and `pawl.rehearsal.inputs` has its input.
"""
