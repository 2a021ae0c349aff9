"""Drains nodes within PodDisruptionBudgets, starting replacement pods first where possible."""
