"""Access hosts over SSH, with verified host keys and one persistent connection per host.

Changes to a host go through the guard script (guard.sh), which enforces locking and fencing.
"""

from pawl.core.adapters.hosts.connection import Connections
from pawl.core.adapters.hosts.inventory import Inventory
from pawl.core.adapters.hosts.reader import HostReader
from pawl.core.adapters.hosts.remote_output import RemoteResult
from pawl.core.adapters.hosts.runtimes.static_pods import StaticPods
from pawl.core.adapters.hosts.runtimes.units import Units
from pawl.core.adapters.hosts.ssh import SshHosts

__all__ = [
    "Connections",
    "HostReader",
    "Inventory",
    "RemoteResult",
    "SshHosts",
    "StaticPods",
    "Units",
]
