"""Decide the next step of a run, and describe the run's status."""
