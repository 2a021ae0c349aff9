"""The web UI of `pawl serve`: access control, cluster status pages and operator actions."""
