"""Machine providers that implement ports/machines.py."""
