"""The data model: cluster state, plans, events, configuration and errors. It performs no I/O."""
