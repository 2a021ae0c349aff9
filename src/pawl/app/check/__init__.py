"""Run the compatibility checks against a live cluster, for CLI commands and for planning."""
