"""State that all node drains of a run share: a cache of watched objects, the cluster's free
capacity, and safety checks."""
