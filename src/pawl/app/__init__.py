"""The use cases, and the wiring that connects the features to the core."""
