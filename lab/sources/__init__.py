"""Artifact sources for machines that cannot reach the official downloads.

Their binaries are not the official, signed releases. pawl uses them, also from its cache, only if
`artifacts.sources` names their classes, as a lab's pawl.yaml does.
"""
