"""Helpers that are shared by test modules, benchmarks and tools."""
