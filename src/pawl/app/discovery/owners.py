"""Detect clusters that another tool manages, and suggest how to upgrade them with that tool."""

from collections.abc import Sequence

from pawl.core.model.facts.survey import SurveyedNode

OWNERS: tuple[tuple[str, str, str], ...] = (
    # (marker in the kubelet version, OS image, or node labels and annotations; tool; how to
    # upgrade)
    ("+k3s", "k3s", "its system-upgrade-controller, or the install script of the new version"),
    ("+rke2", "RKE2", "its system-upgrade-controller, or the install script of the new version"),
    ("+k0s", "k0s", "`k0sctl apply`, or its autopilot"),
    ("-eks-", "Amazon EKS", "`aws eks update-cluster-version`, then its node groups"),
    ("-gke.", "Google GKE", "`gcloud container clusters upgrade`"),
    ("kubernetes.azure.com/cluster", "Azure AKS", "`az aks upgrade`"),
    ("node.openshift.io/os_id", "OpenShift", "`oc adm upgrade`"),
    ("Talos", "Talos", "`talosctl upgrade-k8s`"),
    ("kops.k8s.io/", "kOps", "`kops reconcile cluster`, or with pawl's machine groups"),
    ("cluster.x-k8s.io/", "Cluster API", "`spec.topology.version` of its Cluster, or `version` of "
     "its control plane and MachineDeployments"),
    ("worker.gardener.cloud/", "Gardener", "`spec.kubernetes.version` of its Shoot"),
    ("microk8s.io/", "MicroK8s", "`snap refresh microk8s --channel MINOR/stable`"),
    ("minikube.k8s.io/", "minikube", "`minikube start --kubernetes-version`"),
    ("doks.digitalocean.com/", "DigitalOcean Kubernetes", "`doctl kubernetes cluster upgrade`"),
    ("lke.linode.com/", "Linode Kubernetes Engine", "its Cloud Manager or API"),
    ("oke.oraclecloud.com/", "Oracle OKE", "`oci ce cluster update`, then its node pools"),
)  # fmt: skip

READ_ONLY_COMMAND_HINTS = (
    "pawl can still help. After `pawl init --no-ssh`, `pawl status` and `pawl plan` check the "
    "cluster without changing it (docs/how-to/without-ssh.md)",
    "`pawl check scan --to MINOR --kubeconfig FILE` lists objects and clients that "
    "the new minor version breaks",
    "`pawl check inventory --to MINOR --kubeconfig FILE` lists incompatible add-ons and charts",
    "`pawl lint --kube-version MINOR DIRECTORY` lists incompatible manifests and charts",
    "`pawl check changelog MINOR MINOR` lists release notes that require action",
)
"""Suggestions for pawl commands that need only a kubeconfig, or no cluster at all."""


def detect_managing_tool(nodes: Sequence[SurveyedNode]) -> tuple[str, str] | None:
    """Return the name and upgrade method of the tool that manages the cluster, or None."""
    for marker, owner, upgrade_method in OWNERS:
        for node in nodes:
            if marker in node.kubelet or marker in node.os_image:
                return owner, upgrade_method
            if "/" in marker and any(mark.startswith(marker) for mark in node.marks):
                return owner, upgrade_method
    return None
