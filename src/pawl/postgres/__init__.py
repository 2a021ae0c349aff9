"""The journal, cluster locks and availability measurements that runners share in PostgreSQL."""
