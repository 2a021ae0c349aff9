"""Read scan data from a live cluster: object metadata, Helm releases, metrics and audit logs."""

from pawl.check.adapters.scan.audit import AuditLogReader
from pawl.check.adapters.scan.live import LiveScan

__all__ = ["AuditLogReader", "LiveScan"]
