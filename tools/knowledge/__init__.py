"""Derive pawl's release data from upstream source code. See docs/release-data.md."""
