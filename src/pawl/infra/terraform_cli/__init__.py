"""Machine providers that implement core/ports/machines.py."""
