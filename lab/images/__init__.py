"""Go source of the lab's sample workloads. `lab.archive` builds container images from it."""
