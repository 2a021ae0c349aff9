"""Maintenance windows, freezes and time estimates."""
