"""Load verification pack files and run their commands."""
