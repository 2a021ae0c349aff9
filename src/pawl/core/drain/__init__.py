"""Node drains: listing the workloads, planning how their pods move, and carrying out the moves."""
