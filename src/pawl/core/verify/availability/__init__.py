"""Tracks the availability of applications during a run, and finds regressions."""
