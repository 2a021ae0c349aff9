"""Load verification packs, which are YAML files of user-defined checks, and run their commands."""
