"""Steps that do the work of `kubeadm upgrade` phases that pawl does not run: pulling images and
updating kubeadm-config."""

from __future__ import annotations

from pawl.core.model.actions.action import Action
from pawl.core.model.names import LongFlag, Name, VersionText


class StageImages(Action, frozen=True, kw_only=True, tag="stage-images"):
    """Pull the container images of an upgrade before anything changes.

    Attributes:
        host: The host on which the new kubeadm lists the images.
        target: The Kubernetes version of that kubeadm.
        hosts: The hosts that need each image, by the image's short name, such as "coredns".
    """

    SECONDS = 60.0  # Measured: 62 to 81 s, including the staging of kubeadm.
    NON_DISRUPTIVE = True

    host: Name
    target: VersionText
    hosts: dict[Name, tuple[Name, ...]]


class UpdateKubeadmConfig(Action, frozen=True, kw_only=True, tag="update-kubeadm-config"):
    """Add API server flags that pawl has set to `apiServer.extraArgs` in kubeadm-config.

    A rollback keeps these flags in the manifests, so it also keeps them in the ConfigMap.
    """

    SECONDS = 0.5
    NON_DISRUPTIVE = True

    flags: tuple[LongFlag, ...]


class RevertKubeadmConfig(Action, frozen=True, kw_only=True, tag="revert-kubeadm-config"):
    """Return kubeadm-config to an older Kubernetes version, and to a format that its kubeadm can
    read. Other changes since the upgrade are kept."""

    SECONDS = 0.5
    NON_DISRUPTIVE = True

    version: VersionText
