"""Fetch release binaries from the configured sources, verify them, and cache them by checksum.

    resolver.py   tries the sources in order and verifies every binary
    cache.py      stores binaries by SHA-256, verifies them on each use, and limits its size
    local.py      reads binaries from a local directory
    download.py   downloads the official releases and checks their published checksums
    packages/     fetches the Debian or RPM packages of the kubelet, kubeadm and kubectl
    factory.py    assembles these parts from `artifacts` in pawl.yaml and the environment

To add a source, write a class with a `provide` method (see source.py) and name it in
`artifacts.sources` as `module:Class`. pawl passes the cache directory to its constructor.
"""
