"""Describe a cluster and its runs: status, reports, notifications and support bundles."""
