"""Read scan data from a live cluster: object metadata, Helm releases, metrics and audit logs."""

from pawl.compat.adapters.scan.audit import Logs
from pawl.compat.adapters.scan.live import LiveScan, Server

__all__ = ["LiveScan", "Logs", "Server"]
