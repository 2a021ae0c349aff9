"""Draining nodes: the workload inventory, the move plan, shared run state and execution."""
