"""The implementations of the ports for real systems."""
