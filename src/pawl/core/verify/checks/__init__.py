"""Metric checks that can pause a run, user-defined verification checks, and Alertmanager
silences."""
