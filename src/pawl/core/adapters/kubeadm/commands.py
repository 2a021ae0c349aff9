"""Build the command lines and input files for the dry runs of each kubeadm version, and parse
their output. Nothing here does I/O."""

import json
import re

from pawl.core.adapters.kube import kubeadm_config
from pawl.core.documents.trees import Unparsable
from pawl.core.documents.values import first_mapping
from pawl.core.formats.diffs import Json, comparable
from pawl.core.formats.kubeadm_objects import (
    CLUSTER_CONFIGURATION,
    KUBEADM_CONFIG,
    KUBELET_CONFIG_MAP,
    Objects,
)
from pawl.core.model.errors import StepFailed
from pawl.core.model.kube.kinds import PATHS
from pawl.core.model.version import Minor
from pawl.core.model.version_table import (
    KUBEADM_PHASE_DRY_RUN_SINCE,
    KUBEADM_UPGRADE_PHASES_SINCE,
)
from pawl.core.ports.hosts import KubeadmPart

CONFIG_FILE = "kubeadm.conf"
"""The name of the file for `kubeadm --config`. Its extension keeps kubeadm from mistaking it for a
patch."""
PATCHES = "."
"""The directory for `kubeadm --patches`, which is kubeadm's working directory."""
CONFIG_MAPS = {
    KUBEADM_CONFIG: CLUSTER_CONFIGURATION,
    KUBELET_CONFIG_MAP: "kubelet",
    "kube-system/ConfigMap/kube-proxy": "config.conf",
}
"""The ConfigMaps that configure kubeadm, each with the key of its document."""
LAST_OBJECTS: dict[KubeadmPart, str] = {
    "apply": "kube-system/RoleBinding/kubeadm:kubelet-config",
    "coredns": "kube-system/Service/kube-dns",
    "kube-proxy": "kube-system/RoleBinding/kube-proxy",
}
"""The object with which a successful dry run of each part ends."""
_PHASES_BEFORE_OBJECTS = (
    "preflight,certs,kubeconfig,kubelet-start,control-plane,etcd,wait-control-plane,"
    "mark-control-plane,bootstrap-token,kubelet-finalize"
)
_NO_CERTIFICATES = "/pawl-dry-run"
"""The `certificatesDir` of a dry run, which would otherwise validate the host's certificates."""
_NO_CLUSTER = {
    "current-context": "none",
    "contexts": [{"name": "none", "context": {"cluster": "none"}}],
    "clusters": [{"name": "none", "cluster": {"server": "none://none"}}],
}
"""A kubeconfig whose requests fail at once. A dry run tries to read each object from its cluster,
and would wait 5 s for a host name if the host's DNS server does not respond."""
_WRITTEN_OBJECT = re.compile(
    r"^\[dryrun\] Would perform action (?:CREATE|UPDATE) .*\n\[dryrun\] Attached object:\n"
    r"((?:(?!\[).*\n)+)",
    re.MULTILINE,
)
_NOT_UPGRADED = re.compile(r"kube-system/Secret/.*|kube-public/ConfigMap/cluster-info")
"""The objects that only `kubeadm init` writes: a bootstrap token and the cluster's address."""


def dry_run_arguments(part: KubeadmPart, version: str, target: str) -> list[list[str]]:
    """Return the commands with which kubeadm `version` prints the objects that an upgrade to
    `target` writes in `part`. The phases of `kubeadm init` print them without a cluster."""
    options = ["--dry-run", f"--config={CONFIG_FILE}"]
    if Minor.parse(version) < KUBEADM_PHASE_DRY_RUN_SINCE:
        other = "coredns" if part == "kube-proxy" else "kube-proxy"
        skipped = "addon" if part == "apply" else f"upload-config,addon/{other}"
        return [["init", f"--skip-phases={_PHASES_BEFORE_OBJECTS},{skipped}", *options]]
    phases = [["upload-config", "all"] if part == "apply" else ["addon", part]]
    if part == "apply" and Minor.parse(target) >= KUBEADM_UPGRADE_PHASES_SINCE:
        phases.append(["bootstrap-token"])
    return [["init", "phase", *phase, *options, "--kubeconfig=admin.conf"] for phase in phases]


def dry_run_files(live: Objects, version: str) -> dict[str, str]:
    """Return the input files for a dry run of kubeadm `version`, from the live `CONFIG_MAPS`."""
    cluster, *components = _documents(live)
    own = node_config(cluster, version, patches={"directory": PATCHES})
    return {CONFIG_FILE: _join_documents(own, *components), "admin.conf": json.dumps(_NO_CLUSTER)}


def node_config(
    cluster: str, version: str, socket: str = "", endpoint: Json | None = None, **fields: object
) -> str:
    """Return the `CONFIG_FILE` for a dry run, from the ClusterConfiguration and a node's CRI socket
    and `localAPIEndpoint`. Without placeholders for those, kubeadm would inspect the host."""
    return kubeadm_config.with_init_configuration(
        kubeadm_config.for_dry_run(cluster, version, _NO_CERTIFICATES),
        localAPIEndpoint=endpoint or {"advertiseAddress": "192.0.2.1"},
        nodeRegistration={"name": "unused", "criSocket": socket or "unix:///unused"},
        **fields,
    )


def parse_dry_run(output: str, live: Objects) -> dict[str, Json]:
    """Return the objects in the output of a dry run with `dry_run_files(live)`, by subject.

    Raises:
        StepFailed: The output has an object that pawl cannot read or write.
    """
    directory = kubeadm_config.certificates_directory(_documents(live)[0])
    objects = {}
    for block in _WRITTEN_OBJECT.findall(output.replace(_NO_CERTIFICATES, directory)):
        try:  # Up to 1.31, kubeadm indents the objects with a tab.
            found = first_mapping(re.sub(r"(?m)^\t", "", block).encode())
            metadata, kind = found["metadata"], found["kind"]
            subject = "/".join(filter(None, (metadata.get("namespace"), kind, metadata["name"])))
        except (Unparsable, KeyError) as error:
            raise StepFailed("a dry run of kubeadm printed an invalid object") from error
        if not _NOT_UPGRADED.fullmatch(subject):
            if kind not in PATHS:
                raise StepFailed(f"kubeadm writes {subject}, whose kind pawl does not know")
            objects[subject] = comparable(found)
    return objects


def _documents(live: Objects) -> list[str]:
    return [(live[name] or {}).get("data", {}).get(key, "") for name, key in CONFIG_MAPS.items()]


def _join_documents(*texts: str) -> str:
    """Return a YAML file with the documents that are not empty."""
    return "\n---\n".join(text.strip().removeprefix("---") for text in texts if text) + "\n"
