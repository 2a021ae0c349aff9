"""All kinds of step, as one tagged union of plain data.

An action contains only names and versions, never code, credentials or callbacks. Its class
describes the action's effect on the cluster state (see `action.Action`). Decoding fails on an
unknown tag, and the error gives its path.

Versions are exact releases ("1.37.0"), and minor versions are written as "1.36".
"""

from __future__ import annotations

from typing import get_args

from pawl.model.actions.action import Action
from pawl.model.actions.add_ons import InstallAddOn, SetAddOnImages, UpgradeAddOns
from pawl.model.actions.api_server import FinishEmulation, SwapApiServer
from pawl.model.actions.backup import BackupEtcd
from pawl.model.actions.certificates import RenewCertificates
from pawl.model.actions.control_plane import AddControlPlane, RetireControlPlane
from pawl.model.actions.control_plane_node import SwapControlPlaneNode
from pawl.model.actions.controllers import SwapController, SwapKubeProxy
from pawl.model.actions.etcd_cluster import (
    CancelEtcdDowngrade,
    ConvergeEtcd,
    EnableEtcdDowngrade,
    MoveEtcdLeader,
)
from pawl.model.actions.etcd_member import ReplaceEtcdMachine, SwapEtcdMember
from pawl.model.actions.gates import Landed, PointOfNoReturn, Preflight, Soak
from pawl.model.actions.kubeadm import StageImages, UpdateKubeadmConfig
from pawl.model.actions.nodes import AddNode, CloseNodes, OpenNodes, RetireNode, SwapNode
from pawl.model.actions.staging import StageBinaries

AnyAction = (
    Preflight
    | StageBinaries
    | StageImages
    | UpdateKubeadmConfig
    | BackupEtcd
    | MoveEtcdLeader
    | SwapEtcdMember
    | ReplaceEtcdMachine
    | ConvergeEtcd
    | EnableEtcdDowngrade
    | CancelEtcdDowngrade
    | RenewCertificates
    | SwapApiServer
    | FinishEmulation
    | SwapController
    | AddControlPlane
    | RetireControlPlane
    | AddNode
    | CloseNodes
    | OpenNodes
    | RetireNode
    | SwapNode
    | SwapControlPlaneNode
    | UpgradeAddOns
    | SetAddOnImages
    | InstallAddOn
    | SwapKubeProxy
    | Soak
    | PointOfNoReturn
    | Landed
)

KINDS: dict[str, type[Action]] = {str(k.__struct_config__.tag): k for k in get_args(AnyAction)}
"""The action classes by their JSON tag."""
