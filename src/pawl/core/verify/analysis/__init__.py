"""Statistical evaluation of metric checks: do workloads on new nodes perform as well as before?

Check definitions and time series are evaluated to one result per check and workload, and then
summarized in one verdict: pass, fail or inconclusive. Missing data never counts as a pass.

This package does no I/O. `pawl.core.verify.checks` queries Prometheus and schedules the
evaluations.
"""
