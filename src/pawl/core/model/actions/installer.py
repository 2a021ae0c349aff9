"""Actions that keep the cluster manageable by kubeadm, the package manager and Kubespray."""

from typing import Annotated

from msgspec import Meta, field
from msgspec.structs import replace

from pawl.core.model.actions.action import Action
from pawl.core.model.facts.cluster import ClusterState, KubeadmState
from pawl.core.model.names import OptionalName, VersionText

PLAIN_VALUE = r"\A[A-Za-z0-9_.+-]{1,64}\Z"
"""The values from the cluster that are safe in an inventory, where Ansible evaluates templates."""
_Plain = Annotated[str, Meta(pattern=PLAIN_VALUE)]
_VersionVariable = Annotated[str, Meta(pattern=r"\A[a-z_]{1,40}_version\Z")]
_ShutdownFlag = Annotated[str, Meta(pattern=r"\Ashutdown-[a-z-]{1,60}\Z")]


class SetEtcdTag(Action, frozen=True, kw_only=True, tag="set-etcd-tag"):
    """Set `etcd.local.imageTag` in kubeadm-config (see `pawl.core.rules.etcd_tag`).

    Attributes:
        image_tag: The tag, or "" to remove the setting.
        is_recorded: Whether the tag only records what pawl has installed. Otherwise, it is the
            operator's choice.
    """

    SECONDS = 1.0
    NON_DISRUPTIVE = True

    image_tag: OptionalName
    is_recorded: bool

    def after(self, state: ClusterState) -> ClusterState:
        config = replace(
            state.kubeadm or KubeadmState(),
            etcd_tag=self.image_tag,
            is_etcd_tag_recorded=self.is_recorded,
        )
        return replace(state, kubeadm=config)


class UpdatePackageSources(Action, frozen=True, kw_only=True, tag="update-package-sources"):
    """Point the Kubernetes package repository at a minor version, in the files that the plan
    announces for this step."""

    SECONDS = 2.0
    NON_DISRUPTIVE = True

    minor: VersionText


class UpdateInventory(Action, frozen=True, kw_only=True, tag="update-inventory"):
    """Set variables in the Kubespray inventory on the machine that runs the plan.

    Attributes:
        versions: The versions by variable name, without the "v" that older Kubespray releases use.
        api_server_args: The API server flags that pawl has set, by name.
        is_required: Whether the run stops if the update fails. This is the case before an etcd
            minor upgrade, after which a playbook with the old version would stop every member.
    """

    SECONDS = 1.0
    NON_DISRUPTIVE = True

    versions: dict[_VersionVariable, _Plain]
    api_server_args: dict[_ShutdownFlag, _Plain] = field(default_factory=dict)
    is_required: bool = False
