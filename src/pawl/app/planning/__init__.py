"""Create, verify and export upgrade plans."""
