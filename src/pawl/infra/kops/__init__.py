"""Publishes launch templates with the `kops` command (docs/how-to/kops.md).

The statements about kOps in this package follow the source code of kOps 1.36.
"""
