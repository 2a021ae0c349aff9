"""Interfaces to the external systems that the compatibility checks use."""
