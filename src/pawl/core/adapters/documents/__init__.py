"""Parse YAML and JSON documents into syntax trees in which each value keeps its line number."""
