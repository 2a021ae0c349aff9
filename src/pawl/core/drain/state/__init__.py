"""The watch cache, capacity and invariants that all drains of a run share."""
