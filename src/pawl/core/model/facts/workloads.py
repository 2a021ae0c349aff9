"""The status that workloads, PodDisruptionBudgets and add-ons report."""

from msgspec import UNSET, UnsetType

from pawl.core.model.facts.fact import Fact
from pawl.core.model.plural import counted


class DisruptionBudget(Fact, frozen=True, kw_only=True):
    """A PodDisruptionBudget and its current status (policy/v1)."""

    namespace: str
    name: str
    allowed: int
    healthy: int
    desired_healthy: int
    expected: int


class Workload(Fact, frozen=True, kw_only=True):
    """A workload controller with its desired and ready replica counts."""

    kind: str
    namespace: str
    name: str
    desired: int
    ready: int
    nodes: tuple[str, ...] = ()


class ForcedRestart(Fact, frozen=True, kw_only=True):
    """A workload ("namespace/Kind/name") of which an older controller manager would replace `pods`
    pods. `denial` is the API server's reason for rejecting a new pod, or ""."""

    workload: str
    pods: int
    replicas: int
    denial: str = ""


class ApiService(Fact, frozen=True, kw_only=True):
    """An APIService. `service` is its backend as "namespace/Service/name", or "" if the API server
    serves it. `problem` is the reason why it is unavailable, or ""."""

    name: str
    service: str = ""
    problem: str = ""

    @property
    def subject(self) -> str:
        return f"APIService/{self.name}"


Images = tuple[tuple[str, str], ...]
"""The (container, image) pairs of a workload, in the order of its pod template."""


class HelmRelease(Fact, frozen=True, kw_only=True):
    """The details of an add-on that is a Helm release.

    Attributes:
        version: The application version of the deployed revision, or "" if it is unknown.
        revision: The number of the deployed revision, or 0 if there is none, or if
            `helm rollback` to it would delete an object or a CRD's version.
        status: The status of the latest revision, such as "failed" or "pending-upgrade".
        attempted: The application version of the latest revision if it is unfinished, or "".
        owner: The GitOps tool that deploys the release, or "".
        workloads: The release's workloads, as "NAMESPACE/KIND/NAME".
        pins_image: Whether the release's values contain the current image tag.
        charts: The chart version for each available application version. Only planning lists them.
        excluded: Pairs of an application version and a Kubernetes minor version that its chart's
            `kubeVersion` excludes.
    """

    chart: str
    version: str
    revision: int = 0
    status: str = "deployed"
    attempted: str = ""
    owner: str = ""
    workloads: tuple[str, ...] = ()
    pins_image: bool = False
    charts: dict[str, str] | None = None
    excluded: tuple[tuple[str, str], ...] = ()

    @property
    def is_pending(self) -> bool:
        """Whether a Helm operation is in progress or was killed."""
        return self.status.startswith("pending")


class AddOn(Fact, frozen=True, kw_only=True):
    """An add-on that an upgrade changes, such as "kube-system/DaemonSet/kube-proxy".

    `rolling` is the reason why its rollout is incomplete, or "". `externally_managed` is true if
    another tool manages the add-on, in which case kubeadm must not update it. For a DaemonSet,
    `unready` counts its pods that are not Ready, and `outdated` counts those that are not updated.
    `instances` counts the static pods or systemd units of an add-on that has no controller.
    `is_on_delete` is true if its controller replaces only the pods that someone deletes.
    """

    workload: str
    images: Images = ()
    rolling: str = ""
    externally_managed: bool = False
    unready: int = 0
    outdated: int = 0
    instances: int = 0
    is_on_delete: bool | UnsetType = UNSET
    helm: HelmRelease | None = None

    @property
    def workloads(self) -> tuple[str, ...]:
        """The workloads that a new version changes, as "NAMESPACE/KIND/NAME"."""
        return self.helm.workloads if self.helm else (self.workload,)

    def is_rolled_out(self, dead_nodes: int) -> bool:
        """Return whether the rollout is complete, except for one pod on each dead node."""
        return not self.rolling or 0 < max(self.unready, self.outdated) <= dead_nodes


def describe_rollout(workload: str, updated: int, desired: int, unavailable: int) -> str:
    """Describe an incomplete rollout. Kubernetes does not count the pods that are both updated and
    available, so this does not claim that an updated pod works."""
    progress = f"{workload}: {updated} of {desired} pods are updated"
    if unavailable <= 0:
        return progress
    return f"{progress}, and {counted(unavailable, 'pod', 'are')} unavailable"
