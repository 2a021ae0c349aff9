"""Readers for manifests, Helm charts, release data overrides, waivers and changelogs."""
