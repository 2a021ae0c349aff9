"""Read scan data from a live cluster: object metadata, Helm releases, metrics and audit logs."""

from pawl.compat.adapters.scan.audit import AuditLogReader
from pawl.compat.adapters.scan.live import ApiServerAddress, LiveScan

__all__ = ["ApiServerAddress", "AuditLogReader", "LiveScan"]
