"""Fetch binaries from signed Debian and RPM packages, for kubeadm clusters."""
