"""The upgrade that an operator requests, and its conversion to the planner's target."""

from collections.abc import Mapping

import msgspec
from msgspec.structs import replace

from pawl.app.planning.releases import resolve_release
from pawl.core.model.plan import KEEP, Plan, Target
from pawl.core.model.settings.hooks import RebootPolicy
from pawl.core.model.upgrade_record import Part

PARTS: tuple[Part, ...] = ("etcd", "control-plane", "nodes")


class Goal(msgspec.Struct, frozen=True, kw_only=True):
    """The requested Kubernetes and etcd versions: a minor version ("1.37") or a release ("1.37.0").

    An empty version leaves the product unchanged, except that an etcd that kubeadm manages is
    upgraded along with Kubernetes (`pawl.core.rules.default_etcd`). `etcd="keep"` prevents
    that.

    Attributes:
        only: The parts to upgrade. The default is all of them.
        pool: Limits the node upgrade to this pool.
        nodes: Limits the node upgrade and the maintenance to these nodes or hosts.
        confirm_nodes: Changes one node at a time, and requires an approval for each.
        single_step: Skips version emulation, and with it the rollback path that it provides.
        allow_untested: Permits a minor version that pawl has not been tested with.
        releases: The exact release to use for a target or intermediate minor version.
        containerd: The containerd release to install on the nodes.
        hooks: The hooks to run once on every node.
        reboot: Whether to reboot the hosts. None applies `policy.reboot` to the drained nodes.
    """

    kubernetes: str = ""
    etcd: str = ""
    only: tuple[Part, ...] = ()
    pool: str = ""
    single_step: bool = False
    allow_untested: bool = False
    releases: dict[str, str] = {}
    containerd: str = ""
    hooks: tuple[str, ...] = ()
    reboot: RebootPolicy | None = None
    renew_certificates: bool = False
    defragment_etcd: bool = False
    nodes: tuple[str, ...] = ()
    confirm_nodes: bool = False

    @classmethod
    def from_target(cls, target: Target) -> Goal:
        """Return the goal that requests exactly the target of an existing plan."""
        return cls(
            kubernetes=target.kubernetes,
            etcd=target.etcd or KEEP,
            only=target.only,
            pool=target.pool,
            nodes=target.nodes or (),
            confirm_nodes=bool(target.confirm_nodes),
            single_step=not target.two_step,
            allow_untested=target.allow_untested,
            containerd=target.containerd,
            hooks=target.hooks,
            reboot=target.reboot,
            renew_certificates=target.renew_certificates,
            defragment_etcd=target.defragment_etcd,
        )

    def matches(self, plan: Plan) -> bool:
        """Return whether a plan does the work that this goal requests.

        A minor version matches any of its releases, because a newer patch may have been published
        since the plan was made.
        """
        for product, version in (("kubernetes", self.kubernetes), ("etcd", self.etcd)):
            if not self._includes(version, plan.target.requested.get(product, "")):
                return False
        planned = Goal.from_target(plan.target)
        return not plan.is_rollback and self == replace(
            planned, kubernetes=self.kubernetes, etcd=self.etcd, releases=self.releases
        )

    def overlaps(self, plan: Plan) -> bool:
        """Return whether a plan matches, or installs a requested version with any other options."""
        return self.matches(plan) or any(
            version and self._includes(version, release)
            for version, release in (
                (self.kubernetes, plan.target.kubernetes),
                (self.etcd, plan.target.etcd),
            )
        )

    def _includes(self, version: str, release: str) -> bool:
        requested = self.releases.get(version, version).removeprefix("v")
        return f"{release}.".startswith(f"{requested}.")


def resolve_target(goal: Goal, release_by_minor: Mapping[str, str]) -> Target:
    """Convert the upgrade that the user requested to the planner's input, resolving each minor
    version to an exact release."""
    return Target(
        kubernetes=resolve_release(goal.kubernetes, "Kubernetes", release_by_minor),
        etcd="" if goal.etcd == KEEP else resolve_release(goal.etcd, "etcd", release_by_minor),
        etcd_choice="keep" if goal.etcd == KEEP else msgspec.UNSET,
        two_step=not goal.single_step,
        only=goal.only,
        pool=goal.pool,
        nodes=goal.nodes or msgspec.UNSET,
        confirm_nodes=goal.confirm_nodes or msgspec.UNSET,
        allow_untested=goal.allow_untested,
        containerd=goal.containerd,
        hooks=goal.hooks,
        reboot=goal.reboot,
        renew_certificates=goal.renew_certificates,
        defragment_etcd=goal.defragment_etcd,
    )
