"""Parsers and writers of external data formats. They perform no I/O."""
