"""Decide which methods can upgrade a cluster: in place over SSH, or by replacing its machines.

Every mode of `pawl init` takes its advice from here, so that no refusal recommends a method that
another mode refuses.
"""

import msgspec

from pawl.app.discovery.owners import READ_ONLY_COMMAND_HINTS
from pawl.core.model.errors import Refused

NO_METHOD = (
    "pawl can neither upgrade this cluster in place nor replace its machines, as it is set up now"
)


class UpgradeMethods(msgspec.Struct, frozen=True, kw_only=True):
    """The facts that rule out an upgrade method.

    Attributes:
        manager: The name and the upgrade command of another tool that manages the cluster.
        has_stacked_etcd: Whether etcd runs on the control plane machines, or None if unknown.
        uses_kubeadm: Whether kubeadm manages the control plane, so that a new machine adds its own
            etcd member.
        host_errors: The reasons why the installed components cannot be upgraded in place.
    """

    manager: tuple[str, str] | None = None
    has_stacked_etcd: bool | None = None
    uses_kubeadm: bool = False
    host_errors: tuple[str, ...] = ()

    @property
    def in_place_blockers(self) -> tuple[str, ...]:
        if self.manager is None:
            return self.host_errors
        name, command = self.manager
        return (f"this cluster is managed by {name}. Upgrade it with {command}",)

    @property
    def replacement_blocker(self) -> str | None:
        # kOps attaches the member's volumes to the new machine (docs/how-to/kops.md).
        if not self.has_stacked_etcd or (self.manager and self.manager[0] == "kOps"):
            return None
        if self.uses_kubeadm and not self.manager:
            return None
        return "etcd runs on the control plane machines, so replacing them would remove its members"

    def advice(self) -> list[str]:
        """Return why each method is ruled out, followed by the method that is left, if any."""
        in_place, replacement = self.in_place_blockers, self.replacement_blocker
        if in_place and replacement:
            return [*in_place, replacement, NO_METHOD]
        if replacement:
            alternative = (
                "An upgrade in place is possible only if systemd or the kubelet starts each "
                "component directly. To check that, run `pawl init` with SSH access, and without "
                "--terraform or --no-ssh"
            )
            return [f"{replacement}. {alternative}"]
        if self.has_stacked_etcd is False:
            alternative = (
                "If a template creates the machines, pawl can replace them instead: run "
                "`pawl init` with --terraform or --no-ssh (docs/how-to/machine-groups.md)"
            )
            return [*in_place, alternative]
        return list(in_place)

    def refusal(self) -> Refused:
        """Return the error for a method that is ruled out, with the commands that still work."""
        return Refused([*self.advice(), *READ_ONLY_COMMAND_HINTS])
