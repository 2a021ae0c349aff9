"""The simulated watchdog, which returns a host to service when pawl is gone (see guard.sh)."""

from pawl.core.ports.hosts import ENABLE_AFTER_SECONDS, RECOVER_AFTER_SECONDS
from pawl.simulator.machine import SimHost
from pawl.simulator.world_state import WorldState


def renew(world: WorldState, host: SimHost) -> None:
    """Restart the countdown of a host's watchdog, if the host needs one."""
    renewed_at = host.renewed_at = world.now

    def recover() -> None:
        if host.up and host.renewed_at == renewed_at:
            _start_components(world, host)
            (name, owner), host.cordon = host.cordon or ("", ""), None
            if name in world.nodes and world.nodes[name].cordoned_by == owner:
                world.nodes[name].unschedulable = False

    def enable() -> None:
        if host.up and host.renewed_at == renewed_at:
            for name in _drained_servers(world, host):
                world.balancer[name].admin, world.balancer[name].drained_by = "ready", 0

    if host.stopped or host.previous_kubelet or host.cordon:
        world.later(RECOVER_AFTER_SECONDS, recover)
    if _drained_servers(world, host):
        world.later(ENABLE_AFTER_SECONDS, enable)


def _drained_servers(world: WorldState, host: SimHost) -> list[str]:
    if host.name != world.balancer_host:
        return []
    drained = (
        n for n, entry in world.balancer.items() if entry.drained_by and entry.admin == "drain"
    )
    return [name for name in drained if name in world.hosts and not world.hosts[name].group]


def _start_components(world: WorldState, host: SimHost) -> None:
    host.has_recovered |= bool(host.stopped or host.previous_kubelet)
    if version := host.previous_kubelet:
        host.current["kubelet"] = version
        host.set_pod_recovery(rolls_forward=False)
        if host.units["kubelet"].version != version:
            world.stop(host, "kubelet")
            world.start(host, "kubelet")
    for component, record in reversed(list(host.stopped.items())):
        has_same_data = host.disk_has_data and host.data_identity == record.data_identity
        if component == "etcd" and not has_same_data:
            continue
        if not host.units[component].up:
            if not record.rolls_forward:
                host.revert(component)
            world.start(host, component)
        del host.stopped[component]
