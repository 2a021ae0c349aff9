"""Derive pawl's release data from upstream source code. See docs/how-to/release-data.md."""
