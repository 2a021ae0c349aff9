"""How often the checking steps poll the cluster, and how long they tolerate a problem."""

CHECK_INTERVAL_SECONDS = 5.0
TRANSIENT_SECONDS = 15.0
"""The seconds that a problem must last before it fails a preflight, soak or verification. Leader
elections, disk stalls and probe timeouts end sooner, and controller Leases last this long."""
