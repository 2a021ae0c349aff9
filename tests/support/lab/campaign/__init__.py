"""A seeded campaign of random faults during upgrades and rollbacks of a kubeadm lab."""
