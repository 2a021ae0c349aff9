"""First-boot configuration of lab machines, with one module per role."""

from collections.abc import Callable

from lab.immutable import static_pods
from lab.kubeadm import kubespray, node, vm_node
from lab.machines.cloudinit import Files, Seed, render_host
from lab.roles import bare, control_plane, etcd, load_balancer, mirror, monitoring, worker
from lab.spec import MachineSpec

ROLES: dict[str, Callable[[Seed, Files], None]] = {
    "etcd": etcd.render,
    "control-plane": control_plane.render,
    "load-balancer": load_balancer.render,
    "mirror": mirror.render,
    "monitoring": monitoring.render,
    "worker": worker.render,
}


def render(seed: Seed) -> Files:
    """Return all first-boot files of a machine."""
    files = Files()
    for part in (render_host, *_parts(seed.machine)):
        part(seed, files)
    if seed.machine.name in seed.lab.vms:
        vm_node.render(seed, files)
    return files


def _parts(machine: MachineSpec) -> list[Callable[[Seed, Files], None]]:
    """Return the functions that turn the image into `machine`, in the order of writing."""
    if machine.layout == "bare":
        return [bare.render]
    if machine.layout == "kubeadm":
        return [node.render]
    if machine.layout == "kubespray":
        return [kubespray.render]
    if (machine.layout, machine.role) == ("immutable", "control-plane"):
        return [static_pods.render]
    return [ROLES[machine.role], *([etcd.render] if machine.stacked else [])]
