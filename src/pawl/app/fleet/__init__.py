"""Fleet use cases: track many clusters through their journals and start their upgrades in waves."""
