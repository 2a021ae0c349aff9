"""Simulates `kubeadm join --control-plane` on the new machines of a group.

The phases follow kubeadm (cmd/phases/join): it reads kubeadm-config through the API, checks that
every etcd member is healthy, adds a learner, and promotes it. The static pods get the versions in
kubeadm-config, and only the kubelet has that of the template. A failed join is repeated.
"""

from functools import partial

from pawl.core.model.errors import Unreachable
from pawl.core.model.facts.flags import with_defaults
from pawl.core.model.settings.layout import CONTROL_PLANE, STATIC_PODS
from pawl.core.model.version import Minor
from pawl.core.release_data.store import default_release_data
from pawl.core.rules.default_etcd import DEFAULT, required, version_in
from pawl.simulator.etcd import Member
from pawl.simulator.machine import NEVER, SimHost
from pawl.simulator.world_state import WorldState

RETRY_SECONDS, LEARNER_SECONDS = 5.0, 6.0


def is_stacked(world: WorldState, host: SimHost) -> bool:
    """Return whether a host is a machine of a kubeadm control plane group with stacked etcd."""
    return _is_kubeadm_machine(world, host) and "etcd" in world.groups[host.group].components


def must_join(world: WorldState, host: SimHost) -> bool:
    return _is_kubeadm_machine(world, host) and not host.pods


def _is_kubeadm_machine(world: WorldState, host: SimHost) -> bool:
    return bool(world.kubeadm_config and host.group) and "control-plane" in host.roles


def join(world: WorldState, host: SimHost) -> None:
    if world.hosts.get(host.name) is not host or not host.up:
        return
    etcd, has_member = world.etcd, is_stacked(world, host)
    try:
        world.api()
    except Unreachable:
        return world.later(RETRY_SECONDS, partial(join, world, host))
    if has_member and (etcd.learners or len(etcd.up()) < len(etcd.members)):
        return world.later(RETRY_SECONDS, partial(join, world, host))
    for component in CONTROL_PLANE:
        host.install(component, world.kubeadm_config)
    if not has_member:
        return _start(world, host)
    default = required(default_release_data(), DEFAULT, Minor.parse(host.current["kubelet"]))
    host.install("etcd", str(version_in(world.kubeadm_settings.etcd_tag) or default))
    member_id = f"a{len(world.changes):x}"
    etcd.learners[host.name] = Member(host=host.name, member_id=member_id, address=host.address)
    world.changed("add-member", host.name)
    world.trigger("after", "add-member", host.group)
    return world.later(LEARNER_SECONDS, partial(_promote, world, host))


def _promote(world: WorldState, host: SimHost) -> None:
    etcd, version = world.etcd, host.current["etcd"]
    if world.hosts.get(host.name) is not host or not host.up:
        return
    if host.name not in etcd.learners:  # Its member was removed.
        return join(world, host)
    # Unlike a restart, a join with an older minor version also fails during a downgrade.
    is_too_old = Minor.parse(version) < etcd.cluster or etcd.downgrade is not None
    if is_too_old or ("etcd", version) in world.crashing or not etcd.has_quorum():
        return world.later(RETRY_SECONDS, partial(_promote, world, host))
    etcd.members[host.name] = etcd.learners.pop(host.name)
    _start(world, host)
    if (unit := host.units["etcd"]).ready_at != NEVER:
        unit.ready_at = world.now  # etcd promotes only a learner that runs and has caught up.
    world.changed("promote-member", host.name)
    return world.trigger("after", "promote-member", host.group)


def _start(world: WorldState, host: SimHost) -> None:
    host.use_static_pods(tuple(c for c in STATIC_PODS if c in host.units))
    extra = with_defaults(world.groups[host.group].flags, world.kubeadm_flags)
    host.flags["kube-apiserver"] = with_defaults(extra, host.flags["kube-apiserver"])
    for component in host.current:
        world.start(host, component)
