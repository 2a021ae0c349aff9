"""Helpers for tests that run upgrades against the simulator in virtual time."""
