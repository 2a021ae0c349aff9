"""The upgrade journal, cluster locks and availability measurements that the machines of a fleet
share in PostgreSQL."""
