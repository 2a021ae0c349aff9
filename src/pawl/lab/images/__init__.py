"""Go source of the lab's sample workloads. `pawl.lab.archive` builds container images from it."""
