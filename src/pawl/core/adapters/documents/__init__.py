"""Parse YAML and JSON documents into nodes that keep their line numbers."""
