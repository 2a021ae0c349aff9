"""The `cloudformation` section of a group in pawl.yaml."""

from pawl.core.model.settings.add_ons import VERSION
from pawl.core.model.settings.section import Section


class CloudFormationConfig(Section, frozen=True, kw_only=True):
    """The stack parameter that selects the version of an Auto Scaling group. pawl finds the stack
    through the group's tags. `pawl init` writes these settings. See
    docs/how-to/cloudformation.md."""

    parameter: str
    """Name of the stack parameter that sets the group's Kubernetes version."""
    value: str = VERSION
    """Format of that parameter's value, such as `v{version}`."""

    def value_for(self, version: str) -> str:
        return self.value.replace(VERSION, version)

    @property
    def equivalent(self) -> tuple[str, ...]:
        override = f"{self.parameter}={self.value}"
        return ("aws", "cloudformation", "deploy", "--parameter-overrides", override)

    def describe(self, version: str) -> str:
        return (
            f"Sets the parameter {self.parameter} of the group's CloudFormation stack to "
            f"{self.value_for(version)} with a checked change set, and keeps the group's size."
        )
