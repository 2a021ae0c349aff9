"""The PostgreSQL journal, lock and prober records that the machines of a fleet share."""
