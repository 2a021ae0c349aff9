"""The pure logic of `pawl check watch`: tracking findings, routing notifications and building
metrics.

    inventory, scan ──> Sighting ──> state.compare ──> events ──> history (append-only)
                                                         │
                               notifications.due <── state.fold        ──> metrics.exposition

This package performs no I/O and does not read the clock. See docs/how-to/watch.md for an overview.
"""
