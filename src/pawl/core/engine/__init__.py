"""The control loop, fencing, and the journaling of side effects."""
