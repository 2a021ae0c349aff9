"""Builds upgrade and rollback plans from the observed cluster state."""
