"""Lists every Kubernetes version at which pawl has to behave differently.

Each row is a release and its source. Code compares a version with a row and never with a literal,
and shell scripts contain no versions. Paths are relative to kubernetes/kubernetes; `kubeadm/` is
short for cmd/kubeadm/app/. Review the kubeadm rows for each new minor version, because kubeadm
keeps most migrations for one release only and a node can skip that release.

API, flag and feature gate removals are release data (`core/release_data`), and the rules for etcd
versions are in `core/preflight/etcd`.
"""

from pawl.core.model.kubeadm_images import KUBEADM_IMAGES
from pawl.core.model.version import Minor, Version

OLDEST_SUPPORTED = Minor(1, 24)
"""The oldest minor version that pawl upgrades: the first without dockershim, and the first with
packages on pkgs.k8s.io (https://kubernetes.io/blog/2023/08/15/pkgs-k8s-io-introduction/)."""
NEWEST_TESTED = Minor(1, 38)
"""The newest minor version whose final release has a recorded upgrade (tests/lab/results). A newer
target needs `--allow-untested`, even if the release data covers it."""

# The API server

WATCH_TERMINATION_SINCE = Minor(1, 27)
"""The first minor version whose API server has --shutdown-watch-termination-grace-period
(core/release_data/data/flags.json)."""
UNHEALTHY_EVICTION_SINCE = Minor(1, 27)
"""The first minor version in which a PodDisruptionBudget accepts `unhealthyPodEvictionPolicy` by
default (KEP-3017). Earlier API servers drop the field."""
EMULATION_FLOOR = Minor(1, 31)
"""The oldest minor version that a binary can emulate, so --emulated-version is useful from the
next one (staging/src/k8s.io/apiserver/pkg/util/compatibility/version.go)."""
EMULATION_RANGE = 3
"""The maximum number of earlier minor versions that a Kubernetes binary can emulate (same source as
`EMULATION_FLOOR`)."""

# The controller manager

REVISION_FORMAT_CHANGED = Minor(1, 34)
"""The first minor version whose ControllerRevisions omit `creationTimestamp: null`. An older
controller manager treats such a revision as outdated (kubernetes/kubernetes#134773)."""

# The kubelet

DOCKERSHIM_REMOVED = Minor(1, 24)
"""The first minor version whose kubelet cannot use Docker Engine directly (KEP-2221)."""
WIDE_NODE_SKEW_SINCE = Minor(1, 25)
"""The first minor version whose kubelet or kube-proxy may be three minor versions behind the API
server instead of two (https://kubernetes.io/releases/version-skew-policy/)."""
CRI_V1_REQUIRED_SINCE = Minor(1, 26)
"""The first minor version whose kubelet requires CRI v1, which containerd provides from 1.6
(CHANGELOG-1.26.md)."""
MIN_KERNELS = {Minor(1, 32): "4.19", Minor(1, 34): "5.4"}
"""The oldest Linux kernel that kubeadm supports, by the first minor version with that limit
(validators/types_unix.go in k8s.io/system-validators 1.9 and 1.10)."""
IPVS_DEPRECATED_SINCE = Minor(1, 35)
"""The minor version that deprecates kube-proxy's IPVS mode (KEP-5495)."""
PROXY_MODE_EXPECTED_SINCE = Minor(1, 37)
"""The first minor version whose kube-proxy warns about an unset mode (KEP-5343)."""
CGROUP_V1_REJECTED_SINCE = Minor(1, 35)
"""The first minor version whose kubelet rejects cgroup v1 unless `failCgroupV1` is false
(kubernetes/kubernetes#134298)."""

# kubeadm

KUBEADM_NEW_REGISTRY_SINCE = Version.parse("1.24.9")
"""The first kubeadm release whose default registry is registry.k8s.io. kubeadm uses the nested
CoreDNS image path (coredns/coredns) only with that registry. Only kubeadm 1.25 and late 1.24
releases update the registry in kubeadm-config (`MutateImageRepository` in
kubeadm/phases/uploadconfig)."""
KUBEADM_MASTER_TAINT_REMOVED = Minor(1, 25)
"""The minor version in which control plane nodes lose the node-role.kubernetes.io/master taint.
Only kubeadm 1.25 removes it (`RemoveOldControlPlaneTaint` in
kubeadm/phases/upgrade/postupgrade.go)."""
KUBEADM_CLUSTER_ADMINS_MIGRATION = Minor(1, 29)
"""The only kubeadm version whose certificate renewal moves the API server's kubelet client
certificate from system:masters to kubeadm:cluster-admins, a group that needs a ClusterRoleBinding
(`loadCertConfigMutators` in kubeadm/phases/certs/renewal/manager.go)."""
KUBEADM_UPGRADE_PHASES_SINCE = Minor(1, 32)
"""The first kubeadm minor version in which `upgrade apply` has phases, including bootstrap-token
(kubernetes/kubernetes#126032)."""
KUBEADM_V1BETA4_SINCE = Minor(1, 31)
"""The first kubeadm version that reads and stores its configuration as v1beta4
(https://kubernetes.io/blog/2024/08/23/kubernetes-1-31-kubeadm-v1beta4/)."""
KUBEADM_LOCAL_KUBELET_SINCE = Minor(1, 33)
"""The first kubeadm version that points a control plane node's kubelet at the local API server by
default (ControlPlaneKubeletLocalMode, kubeadm/phases/upgrade/postupgrade.go)."""
KUBEADM_KUBELET_CLIENT_BINDING_SINCE = Minor(1, 33)
"""The first minor version whose later patch releases issue the API server's kubelet client
certificate without a group, so that it needs its own binding (kubernetes/kubernetes#138957)."""
KUBEADM_LEARNER_SINCE = Minor(1, 29)
"""The first kubeadm version that adds an etcd member as a learner by default (EtcdLearnerMode)."""
KUBEADM_INSTANCE_CONFIG_SINCE = Minor(1, 34)
"""The first kubeadm version that moves the CRI socket from kubeadm-flags.env and a Node annotation
to instance-config.yaml (KEP-4656). Older versions fail without the annotation."""
KUBEADM_PHASE_DRY_RUN_SINCE = Minor(1, 30)
"""The first kubeadm version with which pawl uses `init phase --dry-run`. Up to 1.25, only `init`
has that flag, and the tests have no release between these two."""
KUBEADM_CHOOSES_ETCD_FLAGS_SINCE = Minor(1, 34)
"""The first kubeadm version that passes the flags of etcd 3.6 to that version or a newer one.
Earlier versions always pass `--experimental-` flags (kubeadm/phases/etcd/local.go)."""
KUBEADM_NEW_ETCD_FLAGS_ONLY_SINCE = Minor(1, 36)
"""The first kubeadm version that passes the flags of etcd 3.6 to every etcd version
(kubernetes/kubernetes#135701)."""
KUBEADM_CONFIG_APIS_REMOVED = {"v1beta2": Minor(1, 27), "v1beta3": Minor(1, 37), "v1beta4": None}
"""For each kubeadm configuration API version, oldest first, the first kubeadm version that can no
longer read it (`validateSupportedVersion` in kubeadm/util/config/common.go)."""
KUBEADM_KUBELET_FLAGS_REMOVED = {
    "container-runtime": Minor(1, 26),
    "pod-infra-container-image": Minor(1, 35),
}
"""Flags that older kubeadm versions wrote to kubeadm-flags.env and that newer kubelets reject. Each
is listed with the only kubeadm version that removes it from the file
(kubeadm/phases/upgrade/postupgrade.go)."""
KUBEADM_COREDNS = {
    Minor.parse(release): images["coredns"]
    for release, images in KUBEADM_IMAGES.items()
    if Version.parse(release).patch == 0
}
"""The CoreDNS version that kubeadm installs in the first release of each Kubernetes minor version
(`CoreDNSVersion` in kubeadm/constants)."""
