"""The release of pawl itself, which the build also reads."""

__version__ = "0.6.0"
