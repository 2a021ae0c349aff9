"""Real Kubernetes clusters on one Linux machine, for pawl's tests, benchmarks and `make demo`.

This package is not part of the wheel, and pawl does not import it. A lab's pawl.yaml names the
lab's classes as `module:Class`.
"""
