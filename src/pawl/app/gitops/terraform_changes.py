"""Check and apply the Terraform configuration of a merge.

A plain apply would publish every group's template at once, and replace the machines of a Terraform
group together. Such a plan is therefore only checked, and is applied after the upgrade.
"""

from collections.abc import Callable
from pathlib import Path

import msgspec

from pawl.app.cluster import Cluster
from pawl.core.model.errors import Refused
from pawl.infra.terraform import allowlist, policy
from pawl.infra.terraform.machines import with_machines
from pawl.infra.terraform_cli.command import Terraform


class Review(msgspec.Struct, frozen=True, kw_only=True):
    """The result of checking a Terraform plan.

    Attributes:
        summary: One line for each changed resource.
        mismatch: Why the Terraform state appears to belong to another cluster, or None.
        affects_groups: Whether the plan can change what the machines of a group run.
    """

    summary: tuple[str, ...]
    violations: tuple[str, ...]
    mismatch: str | None
    has_changes: bool
    affects_groups: bool


async def review(
    cluster: Cluster, infrastructure: Terraform, *, before_rollout: bool = True
) -> Review:
    """Create a Terraform plan and check it. The caller must apply or discard the plan."""
    config, root = cluster.config, infrastructure.directory
    groups = [g for g in config.groups if g.terraform and Path(g.terraform.directory) == root]
    plan = with_machines(await infrastructure.plan(), groups, config.hosts)
    addresses, asgs = [h.address for h in config.hosts], [g.asg for g in config.groups if g.asg]
    for driver in () if groups else cluster.groups.values():
        addresses += [machine.address for machine in (await driver.describe()).machines]
    return Review(
        summary=policy.change_summary(plan),
        violations=policy.apply_blockers(plan, before_rollout=before_rollout),
        # The preflight checks compare the machines of a Terraform group with the cluster.
        mismatch=policy.state_mismatch(plan, () if groups else addresses, asgs),
        has_changes=bool(plan.changes) or not all(o.is_noop for o in plan.output_changes.values()),
        affects_groups=bool(config.groups)
        and any(r.change.before or not allowlist.allows(plan, r) for r in plan.changes),
    )


async def apply_terraform(
    cluster: Cluster,
    infrastructure: Terraform,
    *,
    before_rollout: bool,
    resuming: bool = False,
    is_closed: Callable[[], object] = lambda: False,
) -> bool:
    """Apply the merged configuration, and return False if it must wait for the upgrade or a window.

    Before a run resumes (`resuming`), a forbidden plan also waits, because the run may have left a
    machine partly replaced or a group enlarged. `is_closed` returns whether the schedule forbids
    changes now.

    Raises:
        Refused: The policy forbids the plan, or the state belongs to another cluster.
    """
    cluster.lock.acquire()  # applying during a run would make its Terraform plans stale
    try:
        found = await review(cluster, infrastructure, before_rollout=before_rollout)
        if found.mismatch:
            raise Refused([f"Terraform would work on another cluster: {found.mismatch}"])
        if found.violations and not resuming:
            raise Refused([f"Terraform's plan is not allowed: {v}" for v in found.violations])
        must_wait = bool(found.violations) or (before_rollout and found.affects_groups)
        must_wait = must_wait or (found.has_changes and bool(is_closed()))
        if found.has_changes and not must_wait:
            await infrastructure.apply()
        else:
            infrastructure.discard()
        return not must_wait
    finally:
        cluster.lock.release()
