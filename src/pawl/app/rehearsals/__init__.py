"""Rehearse a plan on a copy of the cluster's data."""
