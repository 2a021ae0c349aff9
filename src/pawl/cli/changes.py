"""The sentence with which a command that ends early reports its own changes."""

from pawl.core.model.actions import BackupEtcd
from pawl.core.model.plan import Plan
from pawl.core.model.plural import abbreviate


def describe_changes(ran: Plan | None) -> str:
    """Describe the effect of a command that has run this plan, or no plan at all."""
    if ran is None:
        return "Nothing was changed."
    changes = (step.action for step in ran.steps if not isinstance(step.action, BackupEtcd))
    hosts = sorted({host for action in changes for host in action.affected_hosts})
    return f"This command has already changed {abbreviate(hosts)} (plan {ran.digest[:12]})."
