"""Find what an upgrade will break: lint, scan, inventory, changelog, versions and watch."""
