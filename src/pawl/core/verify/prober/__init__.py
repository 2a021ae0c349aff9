"""The prober: a separate process that sends synthetic traffic to a cluster and logs the results.

It shares only the configuration file with a run, so a bug in pawl cannot make the measured
availability look better. See docs/reference/report.md.
"""
