"""The logic of `pawl check changelog`, without I/O.

CHANGELOG text ──parse──> notes ──evaluate (cluster facts)──> checklist ──render──> report
                                                                  │
                                acknowledgements ──findings──> plan blockers
"""
