"""Metric checks that can pause a run, verification packs, and Alertmanager silences."""
