"""Find what an upgrade will break. This package implements the lint, scan, inventory, changelog,
versions and watch commands."""
