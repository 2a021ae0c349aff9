"""Plans how and in which order pods move off the nodes that are drained.

The planner takes the workloads of a cluster, orders them by dependency, chooses a method for each,
simulates the scheduler, and predicts the duration. All of it is free of side effects.
"""
