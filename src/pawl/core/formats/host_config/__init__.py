"""Parsers of systemd units, static pod manifests and component configuration files.

Each setting is recorded with its file and line. `pawl.core.adapters.hosts` reads the files.
"""
