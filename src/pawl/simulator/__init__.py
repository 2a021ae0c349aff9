"""An implementation of every port over one simulated cluster, in virtual time."""
