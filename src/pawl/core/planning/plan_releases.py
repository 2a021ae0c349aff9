"""List the releases that a plan installs, and their official container images."""

from pawl.core.model.actions import (
    ReplaceMachine,
    StageImages,
    UpgradeAddOns,
    UpgradeNode,
)
from pawl.core.model.errors import PawlError
from pawl.core.model.facts.add_ons import KUBEADM_ADD_ONS
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.images import REGISTRY, REVISION
from pawl.core.model.kubeadm_images import KUBEADM_IMAGES
from pawl.core.model.plan import Plan
from pawl.core.model.version import Version, parse_reported_version

_CONTROL_PLANE = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")
IMAGE_NAMES = frozenset((*_CONTROL_PLANE, "etcd", "kube-proxy", "coredns", "pause"))
"""The short names of the images that a kubeadm cluster needs."""
_ROLE_COMPONENTS = {"etcd": ("etcd",), "control-plane": _CONTROL_PLANE}


def installed_releases(plan: Plan) -> set[tuple[str, str]]:
    """Return the (component, version) pairs that a plan installs on hosts or new machines."""
    empty_state = ClusterState(cluster=plan.cluster, taken_at=0.0)
    found: set[tuple[str, str]] = set()
    for action in (step.action for step in plan.steps):
        found |= {(i.component, i.version) for i in action.installs(empty_state)}
        if isinstance(action, ReplaceMachine):
            found |= {(name, action.target) for name in _ROLE_COMPONENTS.get(action.role, ())}
            if action.etcd and action.etcd.source != action.etcd.target:
                found.add(("etcd", action.etcd.target))
    return found


def describe_path(plan: Plan, component: str, target: str) -> str:
    """Describe the releases that a component passes through, such as "3.6.8 -> 3.6.11 -> 3.7.0"."""
    running = plan.source.versions.get(component, ())
    if set(running) <= {target}:  # It is down, or already at the target.
        running = tuple(sorted(_replaced_releases(plan, component) - {target})) or running
    passed = {version for name, version in installed_releases(plan) if name == component}
    # A stored plan is displayed before it is verified, so its versions may be invalid.
    valid = set(filter(None, map(parse_reported_version, passed)))
    between = sorted(valid - {*running, target}, key=Version.parse, reverse=plan.is_rollback)
    if running == (target,) and not between:
        return target
    return " -> ".join((", ".join(running) or "unknown", *between, target))


def _replaced_releases(plan: Plan, component: str) -> set[str]:
    """Return the releases that the plan replaces on the nodes."""
    if component == "etcd":
        return set()
    return {s.action.source for s in plan.steps if isinstance(s.action, UpgradeNode)}


def plan_images(plan: Plan) -> list[str]:
    """Return the official images of the releases in a plan, sorted by name."""
    needed = installed_releases(plan)
    for action in (step.action for step in plan.steps):
        if isinstance(action, StageImages):
            needed.add(("pause", action.target))
        elif isinstance(action, UpgradeAddOns):
            needed |= {
                (name, action.target) for w, name in KUBEADM_ADD_ONS.items() if w in action.old
            }
    found: set[str] = set()
    for name, version in needed:
        if name in IMAGE_NAMES:
            found |= official_images(name, Version.parse(version))
    return sorted(found)


def official_images(name: str, release: Version) -> set[str]:
    """Return the image with the short name `name` for a release of Kubernetes or etcd.

    kubeadm can change its CoreDNS and pause images in a patch release. For a release that
    `KUBEADM_IMAGES` does not list, return the images of its neighbors in that minor version.

    Raises:
        PawlError: The table has no release of the minor version.
    """
    if name == "etcd":
        return {f"{REGISTRY}/etcd:{release}{REVISION}"}
    if name not in ("coredns", "pause"):
        return {f"{REGISTRY}/{name}:v{release}"}
    known = [v for v in map(Version.parse, KUBEADM_IMAGES) if v.minor_line == release.minor_line]
    if not known:
        raise PawlError(
            f"the release data has no images for Kubernetes {release}. List them with `kubeadm "
            "config images list` of that release, and add the etcd releases in the plan's title."
        )
    older, newer = [v for v in known if v <= release], [v for v in known if v >= release]
    prefix = "coredns/coredns:v" if name == "coredns" else "pause:"
    return {f"{REGISTRY}/{prefix}{KUBEADM_IMAGES[str(v)][name]}" for v in older[-1:] + newer[:1]}
