"""The additional data that pawl collects before planning, such as release notes and scan results,
which is not part of the cluster state.

The checks turn this evidence into findings. Skipped lookups are listed in `skipped_checks`, with
the reason, and become part of the plan, so that a skipped check is never mistaken for a passed one.
"""

import msgspec

from pawl.core.drain.planning.forecast import DrainForecast
from pawl.core.model.facts.charts import ChartPreview
from pawl.core.model.facts.cluster import Unread
from pawl.core.model.facts.host_config import FlagRejection, HostUse
from pawl.core.model.findings import Finding
from pawl.core.model.plan import SkippedCheck
from pawl.core.model.release_notes import EvaluatedNote
from pawl.core.model.version import Version
from pawl.core.release_data.add_on_matrix import Addon
from pawl.core.rules.kubeadm_manifests import KubeadmConfig


class JoiningNode(msgspec.Struct, frozen=True, kw_only=True):
    """The result of generating a new control plane node's manifests with the target's kubeadm.

    Attributes:
        default_etcd: The etcd release in the manifests, unless the operator has chosen one.
        rejections: The generated flags that the components' binaries rejected.
    """

    default_etcd: Version | None = None
    rejections: tuple[FlagRejection, ...] = ()


class PlanEvidence(msgspec.Struct, frozen=True, kw_only=True):
    """The data that the preflight checks use in addition to the cluster state, such as release
    notes and scan results.

    Attributes:
        uses: The flags and configuration in use on each host.
        proxies: The same for each kube-proxy DaemonSet.
        notes: The evaluated release notes.
        notes_unread: Messages about minor releases whose notes are unavailable.
        notes_newer: Messages about patch releases that are newer than the available notes.
        scan: The findings of the cluster scan.
        inventory: The findings of the add-on inventory.
        validated_by: The target binaries that were tested on the runner, such as "kubelet 1.37.0".
        not_validated: The target binaries that could not be tested.
        skipped_checks: The lookups that were skipped.
    """

    uses: tuple[HostUse, ...] = ()
    proxies: tuple[HostUse, ...] = ()
    notes: tuple[EvaluatedNote, ...] = ()
    notes_unread: tuple[str, ...] = ()
    notes_newer: tuple[str, ...] = ()
    scan: tuple[Finding, ...] = ()
    scan_unread: tuple[Unread, ...] = ()
    kubeadm: KubeadmConfig | None = None
    """The contents of the kubeadm-config ConfigMap, if the cluster has one."""
    joining_node: JoiningNode = JoiningNode()
    inventory: tuple[Finding, ...] = ()
    inventory_unread: tuple[Unread, ...] = ()
    add_on_matrix: tuple[Addon, ...] = ()
    """The add-on compatibility data, including the user's files."""
    charts: dict[tuple[str, str], ChartPreview] = {}
    """The rendered charts of the planned Helm upgrades, by workload and application version."""
    moves: DrainForecast | None = None
    """The predicted effects of draining the nodes."""
    validated_by: tuple[str, ...] = ()
    not_validated: tuple[Unread, ...] = ()
    skipped_checks: tuple[SkippedCheck, ...] = ()
