"""Side-effect-free rules: version skew, quorum, preflight checks, and a run's next action."""
