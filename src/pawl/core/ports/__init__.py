"""Interfaces to the systems outside pawl, one module per system.

Each port has real adapters, a simulated adapter (`pawl.simulator`), and one conformance suite that
all of them pass. Every call has a timeout. A timeout raises `Unreachable`, which means that the
outcome is unknown: the caller observes the cluster again before it retries.
"""
