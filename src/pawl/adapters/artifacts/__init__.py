"""Artifacts: one resolver over a content-addressed cache and four sources.

    resolver.py   the order of sources, and the gate that everything passes
    cache.py      binaries by SHA-256, verified on each use, bounded
    local.py      a directory of binaries
    download.py   the official releases with their published checksums
    packages.py   the kubelet's Debian packages (aptindex.py, openpgp.py, deb.py: how)
    packaged.py   who takes the kubelet from them and the rest from the resolver
    conda.py      prebuilt Kubernetes from conda-forge, for test clusters
    gobuild.py    a build of the unmodified upstream commands (gomodule.py: how)
    factory.py    puts them together from pawl.yaml's `artifacts` section and the environment

A new source is one module with a `provide` (see source.py), added to the factory; it must pass
tests/conformance/test_artifact_sources.py.
"""
