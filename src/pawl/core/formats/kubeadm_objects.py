"""Decide the content of kubeadm's objects after an upgrade or a rollback.

kubeadm replaces whole objects, and so deletes the operator's changes (kubernetes/kubeadm#3033).
pawl instead applies the difference between the output of the old and the new kubeadm.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from copy import deepcopy

from pawl.core.formats import chart_diffs
from pawl.core.formats.diffs import Json, object_diff
from pawl.core.formats.merge import merge
from pawl.core.model.changes import AnnouncedChange, ObjectUpdate, UnannouncedChange
from pawl.core.model.facts.add_ons import KUBE_PROXY, KUBEADM_ADD_ONS
from pawl.core.model.facts.images import FROZEN_REGISTRY, REGISTRY, registry_of, split_tag
from pawl.core.model.findings import Code, Finding, finding
from pawl.core.model.version import Minor
from pawl.core.model.version_table import (
    KUBEADM_CLUSTER_ADMINS_MIGRATION,
    KUBEADM_KUBELET_CLIENT_BINDING_SINCE,
)

Objects = Mapping[str, Json | None]
"""Objects by their subject (see `AnnouncedChange`). None is an object that does not exist."""

KUBEADM_CONFIG, CLUSTER_CONFIGURATION = (
    "kube-system/ConfigMap/kubeadm-config",
    "ClusterConfiguration",
)
KUBELET_CONFIG_MAP = "kube-system/ConfigMap/kubelet-config"
MIN_READY_SECONDS = 10
"""The minReadySeconds that pawl sets for kube-proxy's rolling update. kube-proxy has no readiness
probe. Without this delay, the next pod would be replaced before a load balancer that checks port
10256 has found the previous node healthy again."""


def _binding(name: str, role: str, kind: str, subject: str) -> Json:
    rbac = "rbac.authorization.k8s.io"
    return {
        "apiVersion": f"{rbac}/v1",
        "kind": "ClusterRoleBinding",
        "metadata": {"name": name},
        "roleRef": {"apiGroup": rbac, "kind": "ClusterRole", "name": role},
        "subjects": [{"apiGroup": rbac, "kind": kind, "name": subject}],
    }


CLUSTER_ADMINS = _binding(
    "kubeadm:cluster-admins", "cluster-admin", "Group", "kubeadm:cluster-admins"
)
KUBELET_CLIENT = _binding(
    "kubeadm:apiserver-kubelet-client",
    "system:kubelet-api-admin",
    "User",
    "kube-apiserver-kubelet-client",
)


def needed_bindings(source: Minor, target: Minor, *, for_new_machines: bool) -> dict[str, Json]:
    """Return the ClusterRoleBindings that the certificates of a joining control plane node need
    after an upgrade, by subject. `kubeadm join` does not create them.

    No dry run prints the first. The second is missing if new machines have a later patch release
    of kubeadm than the dry run.
    """
    needed = []
    if target == KUBEADM_CLUSTER_ADMINS_MIGRATION or (
        source < KUBEADM_CLUSTER_ADMINS_MIGRATION < target
    ):
        needed.append(CLUSTER_ADMINS)
    if for_new_machines and target >= KUBEADM_KUBELET_CLIENT_BINDING_SINCE:
        needed.append(KUBELET_CLIENT)
    return {f"ClusterRoleBinding/{each['metadata']['name']}": each for each in needed}


def closest(outputs: Sequence[Objects], live: Objects) -> Objects:
    """Return the output of the kubeadm that most likely wrote the live objects, or the first of
    several. No object records that version, and a manual upgrade may have skipped an add-on.
    The last output is the new kubeadm's."""

    def distance(output: Objects, names: Iterable[str]) -> int:
        return sum(len(object_diff(output.get(name), live[name])) for name in names)

    best = min(outputs, key=lambda output: distance(output, live))
    if best is not outputs[-1]:
        return best
    # An interrupted upgrade has written only some objects. The others still need its changes.
    return {
        name: min(reversed(outputs), key=lambda output: distance(output, [name])).get(name)
        for name in live
    }


def upgraded(subject: str, base: Json | None, live: Json, new: Json) -> tuple[Json, list[str]]:
    """Return an object with kubeadm's and the operator's changes, and the fields that conflict.

    Args:
        subject: The object's name.
        base: The output of the old kubeadm, if it has the object.
        live: The object in the cluster.
        new: The output of the new kubeadm.
    """
    old, new = deepcopy(base or new), deepcopy(new)
    if subject == KUBEADM_CONFIG:  # The new kubeadm's text is a conversion of the live one.
        old["data"][CLUSTER_CONFIGURATION] = live["data"][CLUSTER_CONFIGURATION]
    if subject in KUBEADM_ADD_ONS:
        was, will_be = main_container(old), main_container(new)
        running = main_container(live, will_be["name"])
        will_be["image"] = _upgraded_image(was["image"], running["image"], will_be["image"])
        was["image"] = running["image"]
        was["name"] = will_be["name"] = running["name"]
    merged, conflicts = merge(old, live, new)
    return with_rollout_delay(subject, merged), conflicts


def with_rollout_delay(subject: str, content: Json) -> Json:
    """Return kube-proxy with at least `MIN_READY_SECONDS`, and any other object unchanged."""
    if subject != KUBE_PROXY:
        return content
    seconds = max(MIN_READY_SECONDS, content["spec"].get("minReadySeconds", 0))
    return content | {"spec": content["spec"] | {"minReadySeconds": seconds}}


def _upgraded_image(base: str, live: str, new: str) -> str:
    """Return the new version from the repository that the operator has chosen, if any."""
    (default, default_tag), (own, own_tag), (next_default, tag) = map(split_tag, (base, live, new))
    # Both kubeadm releases use the current `imageRepository`, which can be newer than the image.
    has_new_repository = registry_of(live) == REGISTRY != registry_of(new)
    if own == default or has_new_repository or registry_of(live) == FROZEN_REGISTRY:
        own = next_default
    elif default_tag.startswith("v") and own_tag[:1].isdigit():  # as on Docker Hub
        tag = tag.removeprefix("v")
    return live if split_tag(live) == (own, tag) else f"{own}:{tag}"  # A digest pins one version.


def main_container(workload: Json, name: str = "") -> Json:
    """Return the container with this name, or else the first one."""
    containers: list[Json] = workload["spec"]["template"]["spec"]["containers"]
    return next((each for each in containers if each["name"] == name), containers[0])


def reverted(live: Objects, update: ObjectUpdate) -> dict[str, Json | None]:
    """Return the live objects without the changes of an update. Fields that were changed since keep
    their value, and objects that the update has created stay."""
    result = dict(live)
    for subject, after in update.after.items():
        before, found = update.before.get(subject), live.get(subject)
        if before and found:
            if subject == KUBE_PROXY:  # The rollback's own rolling update needs the delay too.
                seconds = {"minReadySeconds": after["spec"].get("minReadySeconds")}
                before = before | {"spec": before["spec"] | seconds}
            result[subject], _ = merge(after, found, before)
    return result


def announced(update: ObjectUpdate) -> list[AnnouncedChange]:
    """Return the diff of each object that an update changes."""
    return [
        AnnouncedChange(step=update.step, kind="object", subject=subject, diff=diff)
        for subject, after in update.after.items()
        if (diff := object_diff(update.before.get(subject), after))
    ]


def unannounced(
    update: ObjectUpdate, planned: Mapping[str, Sequence[str]]
) -> Iterator[UnannouncedChange]:
    """Yield the parts of an update that are not in the `planned` diffs of its step."""
    for change in announced(update):
        if lines := chart_diffs.exceeding(change.diff, planned.get(change.subject, ())):
            yield UnannouncedChange(subject=change.subject, diff=lines)


def conflict_findings(update: ObjectUpdate) -> Iterator[Finding]:
    """Yield a finding for each object in which kubeadm and the operator change the same field."""
    for subject, fields in update.conflicts.items():
        message = (
            f"you have changed {', '.join(fields)}, which kubeadm {update.version} changes too."
        )
        yield finding(Code.OBJECT_CONFLICT, subject, message)
