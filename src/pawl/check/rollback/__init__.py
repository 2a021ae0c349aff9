"""Checks whether a cluster is ready to return to the previous minor version."""
