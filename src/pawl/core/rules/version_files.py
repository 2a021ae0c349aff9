"""pawl edits a Terraform variables file only as the approved plan has announced it."""

from pawl.core.model.actions import PublishTemplate
from pawl.core.model.plan import Plan


def announcement(plan: Plan, file: str, stored: str) -> str:
    """Return the sentences for a publish step that replaces the version `stored` in a file."""
    return _writes(file) + ("" if stored in _versions(plan) else _replaces(stored))


def edit_blocker(plan: Plan, file: str, stored: str) -> str | None:
    """Return why a run may not replace the version `stored` in a file, or None."""
    announced = "".join(s.why for s in plan.steps if isinstance(s.action, PublishTemplate))
    if _writes(file) not in announced:
        return f"the approved plan does not name {file}."
    if stored not in _versions(plan) and _replaces(stored) not in announced:
        return f"the version has changed to {stored!r} since the plan was made."
    return None


def _versions(plan: Plan) -> set[str]:
    """Return the versions that the plan's rollouts begin or end with, and "" for none."""
    actions = [s.action for s in plan.steps if isinstance(s.action, PublishTemplate)]
    return {"", *(a.source for a in actions), *(a.target for a in actions)}


# Stored plans contain these sentences, so their wording must not change.
def _writes(file: str) -> str:
    return f" Writes the version to {file}."


def _replaces(stored: str) -> str:
    return f" It replaces {stored!r}."
