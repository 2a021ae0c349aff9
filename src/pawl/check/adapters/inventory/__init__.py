"""The `InventorySource` adapter, which reads the Kubernetes API, the hosts and audit logs."""

from pawl.check.adapters.inventory.source import LiveInventory

__all__ = ["LiveInventory"]
