"""A virtual IP address that a real keepalived moves between two hosts, as for API servers."""

import time

import anyio
import pytest

from lab.cluster import Lab
from pawl.core.adapters.balancer import VirtualIpBalancer
from pawl.core.adapters.config import load_config
from pawl.core.adapters.hosts import Connections, Inventory, SshHosts
from pawl.core.model.errors import StepFailed
from pawl.core.model.facts.cluster import BalancerMember
from pawl.core.model.settings.layout import LayoutConfig
from pawl.core.model.settings.load_balancer import LoadBalancerConfig
from pawl.core.ports.hosts import OutOfServiceRecord
from support.lab.machines import ssh

HOSTS = ("cp-1", "worker-1")
CONFIG = """\
vrrp_instance api {{
    state BACKUP
    interface eth0
    virtual_router_id 51
    priority {priority}
    advert_int 1
    virtual_ipaddress {{
        {address}/32
    }}
}}
"""


@pytest.fixture
def address(small_lab: Lab) -> str:
    """Return a virtual IP address once the host with the higher priority holds it."""
    found = str(small_lab.spec.network.hosts[200])
    for host, priority in zip(HOSTS, (150, 100), strict=True):
        config = CONFIG.format(priority=priority, address=found)
        directory = "/etc/keepalived"
        ssh(small_lab, host, f"mkdir -p {directory}; echo '{config}' >{directory}/keepalived.conf")
        ssh(small_lab, host, "systemctl", "restart", "keepalived")
    end = time.monotonic() + 60
    while f" {found}/" not in ssh(small_lab, HOSTS[0], "ip", "-o", "address"):
        assert time.monotonic() < end
        time.sleep(0.2)
    return found


def test_drain_moves_the_virtual_ip_off_the_control_plane_node(
    small_lab: Lab, address: str
) -> None:
    known = load_config(small_lab.dir.config)
    planes = [h for name in HOSTS for h in known.hosts if h.name == name]

    async def run() -> None:
        connections = Connections(known.ssh, Inventory(known.hosts))
        layout = LayoutConfig(
            epoch_file="/var/lib/pawl/address.epoch"
        )  # other tests have their own
        guard = SshHosts(connections, layout, known.policy.timeouts)
        config = LoadBalancerConfig(kind="virtual-ip", address=address)
        balancer = VirtualIpBalancer(config, guard, lambda: planes, 6443, seconds=20.0)

        async def seen() -> list[tuple[str, bool, str]]:
            def reported(m: BalancerMember) -> tuple[str, bool, str]:
                return m.host, m.has_virtual_ip, m.admin

            return [reported(m) for m in await balancer.members()]

        try:
            assert await seen() == [("cp-1", True, "ready"), ("worker-1", False, "ready")]
            for _ in range(2):
                await balancer.drain("cp-1", 5)
                assert await seen() == [("cp-1", False, "drain"), ("worker-1", True, "ready")]
            assert await guard.claim("cp-1", 6) == (
                OutOfServiceRecord(what="drained", name="cp-1", epoch=5),
            )
            with pytest.raises(StepFailed, match="no other control plane host took over"):
                await balancer.drain("worker-1", 6)  # No other host participates.
            # keepalived restarts, and needs time to detect that it has no peers.
            with anyio.fail_after(60):
                while ("worker-1", True, "ready") not in await seen():
                    await anyio.sleep(0.2)
            await balancer.enable("cp-1", 6)
            assert await guard.claim("cp-1", 6) == ()
            with anyio.fail_after(60):  # `enable` does not wait for keepalived to start.
                while {admin for _, _, admin in await seen()} != {"ready"}:
                    await anyio.sleep(0.2)
        finally:
            await connections.aclose()

    try:
        anyio.run(run)
    finally:
        for host in HOSTS:
            ssh(small_lab, host, "systemctl", "stop", "keepalived")
