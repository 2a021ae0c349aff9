"""Select, start, execute and monitor the runs of upgrades and rollbacks."""
