"""The kubeadm layout for lab clusters.

The packages and container images that nodes would download from the internet are built from
binaries in the artifact cache and served by the lab's `mirror` machine.
"""
