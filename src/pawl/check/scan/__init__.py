"""The pure logic of `pawl check scan`, which turns facts about a live cluster into graded findings.

    ScanSource (ports/scan) ──facts──> Collector ──┬─ objects     last-applied, managedFields
      adapters/scan, page by page                  ├─ requests    metrics joined with audit logs
                                                   ├─ releases    Helm
                                                   └─ extensions  CRDs, webhooks, APIServices
                                                          │
                     evaluated by the lint rules    <─────┘──> LintFinding with a grade ──> Report

The grade is the strength of the evidence: *proven* (the call was observed, or the object is stored
that way), *likely* (a field manager last wrote the object with that version) or *stale* (possibly
outdated). Proven and likely findings can block an upgrade; stale findings never do. This package
performs no I/O.
"""
