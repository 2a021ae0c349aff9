"""Helpers for tests that run against real test clusters (labs) and real components."""
