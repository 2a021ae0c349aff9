"""Verify a run from the outside, with client traffic and with metrics."""
