"""Observes a live cluster by querying each component directly."""

from pawl.core.adapters.observer.live import LiveObserver

__all__ = ["LiveObserver"]
