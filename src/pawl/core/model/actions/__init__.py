"""Defines every kind of action that a plan step can perform, as one tagged union of data classes.

An action contains only names and versions, never code, credentials or callbacks. Its class
describes the action's effect on the cluster state (see `action.Action`). Decoding fails on an
unknown tag, and the error gives its path.

Versions are exact releases ("1.37.0"), and minor versions are written as "1.36".
"""

from typing import get_args

from pawl.core.model.actions.action import Action
from pawl.core.model.actions.add_ons import ApplyCrds, InstallAddOn, SetAddOnImages, UpgradeAddOns
from pawl.core.model.actions.api_server import (
    EmulateApiServer,
    FinalizeApiServer,
    FinalizeControlPlane,
    UpgradeApiServer,
    UpgradeApiServerAndEtcd,
)
from pawl.core.model.actions.backup import BackupEtcd
from pawl.core.model.actions.certificates import RenewCertificates
from pawl.core.model.actions.checkpoints import (
    CheckNodeHealth,
    CheckRollbackReadiness,
    Finalization,
    Preflight,
    Soak,
    VerifyUpgrade,
)
from pawl.core.model.actions.control_plane_node import UpgradeControlPlaneNode
from pawl.core.model.actions.controllers import UpgradeController, UpgradeKubeProxy
from pawl.core.model.actions.etcd_cluster import (
    CancelEtcdDowngrade,
    ConvergeEtcd,
    DefragmentEtcd,
    EnableEtcdDowngrade,
    MoveEtcdLeader,
)
from pawl.core.model.actions.etcd_member import UpgradeEtcdMember
from pawl.core.model.actions.groups import PublishTemplate, ReplaceMachine, VerifyGroup
from pawl.core.model.actions.installer import SetEtcdTag, UpdateInventory, UpdatePackageSources
from pawl.core.model.actions.kubeadm import MigrateKubeletConfig, StageImages, SyncKubeadmConfig
from pawl.core.model.actions.nodes import (
    MaintainNode,
    UntaintNodes,
    UpgradeNode,
)
from pawl.core.model.actions.nodes import NodeAction as NodeAction
from pawl.core.model.actions.repair import RepairComponent, RepairMachine
from pawl.core.model.actions.spread import CheckSpread
from pawl.core.model.actions.staging import StageBinaries

STAGING_ACTIONS = (StageBinaries, StageImages)
"""The actions that only copy files to hosts."""

AnyAction = (
    Preflight
    | StageBinaries
    | StageImages
    | SyncKubeadmConfig
    | CheckNodeHealth
    | CheckRollbackReadiness
    | MigrateKubeletConfig
    | SetEtcdTag
    | UpdatePackageSources
    | UpdateInventory
    | BackupEtcd
    | MoveEtcdLeader
    | UpgradeEtcdMember
    | ConvergeEtcd
    | DefragmentEtcd
    | EnableEtcdDowngrade
    | CancelEtcdDowngrade
    | RenewCertificates
    | UpgradeApiServer
    | UpgradeApiServerAndEtcd
    | FinalizeApiServer
    | FinalizeControlPlane
    | EmulateApiServer
    | UpgradeController
    | RepairComponent
    | RepairMachine
    | PublishTemplate
    | ReplaceMachine
    | VerifyGroup
    | UntaintNodes
    | UpgradeNode
    | UpgradeControlPlaneNode
    | MaintainNode
    | CheckSpread
    | UpgradeAddOns
    | SetAddOnImages
    | ApplyCrds
    | InstallAddOn
    | UpgradeKubeProxy
    | Soak
    | Finalization
    | VerifyUpgrade
)

KINDS: dict[str, type[Action]] = {str(k.__struct_config__.tag): k for k in get_args(AnyAction)}
"""Maps the `kind` tag of an action in a plan's JSON to the class of that action."""
