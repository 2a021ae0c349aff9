"""Access hosts over SSH, with verified host keys and one persistent connection per host.

Changes to a host go through the guard script (guard.sh), which enforces locking and fencing.
"""

from pawl.adapters.hosts.connection import Connections, RemoteResult
from pawl.adapters.hosts.inventory import Inventory
from pawl.adapters.hosts.reader import HostReader
from pawl.adapters.hosts.runtimes.static_pods import StaticPods
from pawl.adapters.hosts.runtimes.units import Units
from pawl.adapters.hosts.ssh import SshHosts

__all__ = [
    "Connections",
    "HostReader",
    "Inventory",
    "RemoteResult",
    "SshHosts",
    "StaticPods",
    "Units",
]
