"""Create and open the simulated cluster of `pawl demo`."""
