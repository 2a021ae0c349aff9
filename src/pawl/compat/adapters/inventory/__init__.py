"""The `InventorySource` adapter, which reads the Kubernetes API, the hosts and audit logs."""

from pawl.compat.adapters.inventory.source import LiveInventory

__all__ = ["LiveInventory"]
