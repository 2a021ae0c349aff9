"""Verify that an upgrade does not harm the cluster's users, with synthetic client traffic and with
metrics."""
