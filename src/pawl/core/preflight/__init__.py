"""Preflight checks, and the rules for version skew, etcd and quorum."""
