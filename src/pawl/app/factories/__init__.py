"""Factories that build the adapters configured in pawl.yaml, for use by `pawl.app.wiring`."""
