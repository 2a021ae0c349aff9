"""The preflight checks and the evidence that they read."""
