"""The `groups` section of pawl.yaml: the machines that pawl replaces instead of upgrading them."""

from __future__ import annotations

from typing import Literal

from pawl.core.model.facts.groups import GroupRole
from pawl.core.model.settings.section import Seconds, Section
from pawl.core.model.settings.terraform import TerraformConfig


class TerraformGroupConfig(TerraformConfig, frozen=True, kw_only=True):
    """Machines that are instances of one Terraform or OpenTofu resource. See
    docs/how-to/terraform.md."""

    resource: str
    """Address of the resource without an index, such as `module.etcd.aws_instance.etcd`."""
    stop: tuple[str, ...] = ()
    """Command that shuts down the machine `{id}` at `{address}` and waits until it is off. It runs
    before Terraform detaches the machine's disk and network interface."""


class CommandGroupConfig(Section, frozen=True, kw_only=True):
    """Machines that your own commands manage. The commands follow the same rules as `publish`."""

    list: tuple[str, ...]
    """Command that prints the group's machines as JSON."""
    retire: tuple[str, ...]
    """Command that deletes the machine `{id}`. If `{shrink}` is `false`, the group must create a
    new machine in its place."""
    surge: tuple[str, ...] = ()
    """Command that sets the group's size to `{size}`. Without it, pawl deletes each machine before
    its replacement exists."""


class GroupConfig(Section, frozen=True, kw_only=True):
    """A group of machines that are created from one template. pawl upgrades the group by replacing
    its machines. Set exactly one of `asg`, `terraform` and `command`. See
    docs/how-to/machine-groups.md."""

    name: str
    """Name of the group in pawl's plans and output. A worker group is a node pool of this name."""
    role: GroupRole
    """Role of the group's machines."""
    asg: str = ""
    """Name of the AWS Auto Scaling group."""
    terraform: TerraformGroupConfig | None = None
    command: CommandGroupConfig | None = None
    publish: tuple[str, ...] = ()
    """Command that updates the template to the Kubernetes or etcd version `{version}`. It runs
    locally in the directory of pawl.yaml, without a shell. It must be idempotent and must not
    replace machines. Without it, the run waits until you have updated the template."""
    surge: bool = True
    """Add each new machine before deleting the old one, if the driver can. Set this to false if a
    new machine takes over the old machine's disk, as in a kOps control plane."""
    timeout: Seconds = 1800.0
    """Timeout for each of the group's commands."""

    @property
    def driver(self) -> Literal["asg", "terraform", "command"]:
        return "asg" if self.asg else "terraform" if self.terraform else "command"
