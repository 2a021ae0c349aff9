"""Decide which instance groups an update covers, and whether it is safe.

Each message continues a sentence that begins with any group of the cluster.
"""

import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence

from pawl.core.model.facts.groups import GroupProblem
from pawl.core.model.plural import abbreviate
from pawl.core.model.settings.groups import GroupConfig
from pawl.core.model.settings.kops import KopsConfig
from pawl.infra.aws.groups import AutoScalingGroup
from pawl.infra.kops.changes import Change
from pawl.infra.kops.spec import InstanceGroup, Spec

_PUBLISHED = ("LaunchTemplate", "ManagedFile", "AddonManifest", "BootstrapChannel")
"""The kinds of resource that pawl lets kOps change. All but the first are files in its store."""
_GROUP = "AutoscalingGroup"
"""kOps would reset a group's size limits, which can terminate nodes, and its suspended processes.
A group that passes `template_problems` needs no update to use a new launch template version."""
_ETCD_SPEC = "etcd-cluster-spec-"
"""The prefix of the files from which etcd-manager reads a cluster's version and member count."""


def scope(
    spec: Spec, group: InstanceGroup, configured: Sequence[GroupConfig], changes: Sequence[Change]
) -> set[str]:
    """Return the instance groups to update for `group`, given the `changes` of a full update.

    kOps generates some add-ons from only the groups that an update covers, such as the cluster
    autoscaler's list of groups. The result is therefore as large as possible, and the last update
    of an upgrade or a rollback is a full one.
    """
    changed = {(change.kind, change.name) for change in changes}
    selected = {group.name}
    for other in spec.groups:
        template = {("LaunchTemplate", other.asg), ("ManagedFile", f"nodeupconfig-{other.name}")}
        # Control plane machines share files, such as static pod manifests, so they change together.
        if not template & changed or (group.has_api_server and other.has_api_server):
            selected.add(other.name)
    # Groups that pawl.yaml omits, such as bastions and empty groups, follow the last worker group.
    names = {config.asg for config in configured}
    workers = [other for other in spec.groups if not other.has_api_server]
    if not group.has_api_server and all(w.name in selected for w in workers if w.asg in names):
        selected |= {worker.name for worker in workers}
    return selected


def kept_kinds(changes: Sequence[Change]) -> set[str]:
    """Return the kinds of resource that kOps must leave unchanged."""
    return {_GROUP} | {change.kind for change in changes if change.kind not in _PUBLISHED}


def is_published(changes: Sequence[Change]) -> bool:
    """Return whether an update has nothing to publish."""
    return not any(change.kind in _PUBLISHED for change in changes)


def group_problems(spec: Spec, config: GroupConfig) -> Iterator[GroupProblem]:
    """Yield the differences between a group in pawl.yaml and its instance group."""
    group = spec.group_of(config.asg)
    if group is None:
        yield blocker(
            f"is in the kOps cluster {spec.name}, which has no Auto Scaling group {config.asg}.",
            f"Correct the `asg` and `kops` settings of group {config.name}.",
        )
    elif config.role != (role := "control-plane" if group.has_api_server else "worker"):
        yield blocker(
            f"is in a kOps cluster in which {group.name} has the role {role}.",
            f"Set `role: {role}` for group {config.name}.",
        )
    elif group.has_etcd and config.surge:
        yield blocker(
            f"is in a kOps cluster, where a new machine of {group.name} needs the old one's etcd "
            "volumes, and cannot be added first.",
            f"Set `surge: false` for group {config.name}.",
        )


def karpenter_problems(spec: Spec) -> Iterator[GroupProblem]:
    if names := [group.name for group in spec.groups if group.uses_karpenter]:
        yield blocker(
            f"is in a kOps cluster with the Karpenter instance group {abbreviate(names)}. kOps "
            "deletes the NodePools that an update does not cover, and with them their nodes.",
            "Convert those instance groups to Auto Scaling groups, or upgrade with kOps.",
        )


def template_problems(groups: Iterable[AutoScalingGroup]) -> Iterator[GroupProblem]:
    """Yield a problem if a group would keep its launch template version, which kOps does not
    compare. Its user data has the hash of the old boot files, so nodeup would reject the new."""
    if names := sorted(g.name for g in groups if any(t.version != "$Latest" for t in g.templates)):
        yield upgrade_blocker(
            f"is in a kOps cluster with a fixed launch template version ({abbreviate(names)}). "
            "After an update, new machines would fail to boot.",
            "Set the version to `$Latest` in the Auto Scaling group. If Terraform applies this "
            "cluster, replace the `kops` settings with `publish` commands.",
        )


def unpinned_etcd(spec: Spec) -> list[str]:
    """Return the etcd clusters whose version kOps derives from the Kubernetes version."""
    return [etcd.name for etcd in spec.cluster.spec.etcd_clusters if not etcd.version]


def pin_problem(spec: Spec, kops: KopsConfig, applied: Mapping[str, str]) -> GroupProblem:
    """Return the problem of `unpinned_etcd`. `applied` has the etcd clusters' current versions."""
    return blocker(
        f"is in a kOps cluster without a pinned etcd version ({abbreviate(unpinned_etcd(spec))}). "
        "kOps would change etcd with Kubernetes, and for a downgrade, etcd-manager stops all "
        "members and restores a backup.",
        f"Pin the current version: `{_pin_command(spec, kops, applied)}`.",
    )


def _pin_command(spec: Spec, kops: KopsConfig, applied: Mapping[str, str]) -> str:
    words = ["kops", "edit", "cluster", *kops.options]
    for index, etcd in enumerate(spec.cluster.spec.etcd_clusters):
        if not etcd.version:
            version = applied.get(etcd.name) or "VERSION"
            words.append(f"--set=spec.etcdClusters[{index}].version={version}")
    return shlex.join(words)


def change_problems(kops: KopsConfig, changes: Sequence[Change]) -> Iterator[GroupProblem]:
    """Yield the changes that are unsafe and that kOps cannot be told to omit."""
    files = (c.name for c in changes if c.kind == "ManagedFile")
    if etcd := [name.removeprefix(_ETCD_SPEC) for name in files if name.startswith(_ETCD_SPEC)]:
        yield blocker(
            f"is in a kOps cluster with a pending change to the version or the size of etcd "
            f"({abbreviate(etcd)}), which etcd-manager would make while machines are replaced.",
            f"Review `{_update_command(kops)}`. Revert the change in the spec, or complete it with "
            "kOps first.",
        )
    if others := [
        str(c)
        for c in changes
        if c.verb == "delete" or (c.verb == "create" and c.kind not in _PUBLISHED)
    ]:
        yield blocker(*_describe_pending(kops, others))


def upgrade_problems(kops: KopsConfig, changes: Sequence[Change]) -> Iterator[GroupProblem]:
    """Yield the changes that pawl would omit, but that new machines or add-ons may need, such as
    the permissions of a newer kOps release. A rollback needs none of them."""
    omitted = kept_kinds(changes) - {_GROUP}
    if others := [str(c) for c in changes if c.verb == "modify" and c.kind in omitted]:
        yield upgrade_blocker(*_describe_pending(kops, others))


def autoscaler_problems(spec: Spec) -> Iterator[GroupProblem]:
    if spec.cluster.spec.cluster_autoscaler.enabled:
        yield GroupProblem(
            kind="interference",
            message="is in a kOps cluster that manages the cluster autoscaler. During the run, "
            "kOps removes each worker group with another version from the autoscaler.",
            remedy="Check that the groups have enough capacity until the run is complete.",
        )


def blocker(message: str, remedy: str) -> GroupProblem:
    return GroupProblem(kind="unsafe-publish", message=message, remedy=remedy)


def upgrade_blocker(message: str, remedy: str) -> GroupProblem:
    """Return a problem of the kind that does not block a rollback."""
    return GroupProblem(kind="unchanged-template", message=message, remedy=remedy)


def _describe_pending(kops: KopsConfig, changes: Sequence[str]) -> tuple[str, str]:
    return (
        f"is in a kOps cluster with pending changes outside its templates: {abbreviate(changes)}.",
        f"Review `{_update_command(kops)}`. Revert the changes in the spec, or apply them with "
        "`--yes` while the spec has the version that the control plane runs.",
    )


def _update_command(kops: KopsConfig) -> str:
    return shlex.join(("kops", "update", "cluster", *kops.options))
