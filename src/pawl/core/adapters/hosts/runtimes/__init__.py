"""Manage components on a host, as systemd units or as kubeadm static pods."""
