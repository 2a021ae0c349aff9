"""The `groups` section of pawl.yaml: the machines that pawl replaces instead of upgrading them."""

from typing import Literal

from pawl.core.model.facts.groups import GroupRole
from pawl.core.model.settings.add_ons import VERSION
from pawl.core.model.settings.cloudformation import CloudFormationConfig
from pawl.core.model.settings.kops import KopsConfig
from pawl.core.model.settings.publishers import PublishCommand, PublisherConfig
from pawl.core.model.settings.section import Seconds, Section
from pawl.core.model.settings.terraform import TerraformConfig


class TerraformGroupConfig(TerraformConfig, frozen=True, kw_only=True):
    """The Terraform or OpenTofu resource that declares a group. `pawl init --terraform` writes
    these settings. See docs/how-to/terraform.md."""

    resource: str
    """Address of the machines' resource without an index, such as `module.etcd.aws_instance.etcd`.
    With `asg`, the full address of the `aws_autoscaling_group`."""
    variable: str = ""
    """Input variable of the root module that sets the group's Kubernetes or etcd version. pawl
    updates it in your variables file. Without it, change the version in your code yourself."""
    value: str = VERSION
    """Format of that variable's value, such as `v{version}`."""
    boot_files: tuple[str, ...] = ()
    """Addresses of further resources that new machines need, such as an `aws_s3_object`. pawl
    applies them with the template. Files that the user data names are found automatically."""
    unrelated: tuple[str, ...] = ()
    """Addresses of resources or modules that no machine of this cluster needs. Their changes do not
    block a plan. An entry applies to all groups of the root module."""
    stop: tuple[str, ...] = ()
    """Command that shuts down the machine `{id}` at `{address}` and waits until it is off. It runs
    before Terraform detaches the machine's disk and network interface. Without it, pawl stops an
    `aws_instance` through the AWS API."""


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
    its machines. Set `asg`, `terraform`, both of them, or `command`. See
    docs/how-to/machine-groups.md."""

    name: str
    """Name of the group in pawl's plans and output. A worker group is a node pool of this name."""
    role: GroupRole
    """Role of the group's machines."""
    asg: str = ""
    """Name of the AWS Auto Scaling group."""
    terraform: TerraformGroupConfig | None = None
    cloudformation: CloudFormationConfig | None = None
    command: CommandGroupConfig | None = None
    kops: KopsConfig | None = None
    publish: tuple[str, ...] = ()
    """Command that updates the template to the Kubernetes or etcd version `{version}`. It runs
    locally in the directory of pawl.yaml, without a shell. It must be idempotent and must not
    replace machines. Without it, `terraform`, `cloudformation` or `kops`, the run waits until you
    have updated the template."""
    surge: bool = True
    """Add each new machine before deleting the old one, if the driver can. Set this to false if a
    new machine takes over the old machine's disk, as in a kOps control plane."""
    timeout: Seconds = 1800.0
    """Timeout for each of the group's commands."""

    @property
    def driver(self) -> Literal["asg", "terraform", "command"]:
        return "asg" if self.asg else "terraform" if self.terraform else "command"

    @property
    def publishers(self) -> dict[str, PublisherConfig]:
        """Return the publishers by the name of their setting. A valid group has at most one."""
        configured: dict[str, PublisherConfig | None] = {
            "publish": PublishCommand(self.publish) if self.publish else None,
            "cloudformation": self.cloudformation,
            "kops": self.kops,
        }
        return {name: config for name, config in configured.items() if config is not None}

    @property
    def publisher(self) -> PublisherConfig | None:
        """Return what updates the template, or None if Terraform or the operator does."""
        return next(iter(self.publishers.values()), None)

    @property
    def version_variable(self) -> str:
        """Return the Terraform variable that pawl sets for this group, or ""."""
        return self.terraform.variable if self.terraform and not self.publisher else ""

    def variables_for(self, version: str) -> dict[str, str]:
        """Return the Terraform variables that select a version. The version "" sets none."""
        if not (self.terraform and self.version_variable and version):
            return {}
        return {self.version_variable: self.terraform.value.replace(VERSION, version)}

    @property
    def publish_command(self) -> tuple[str, ...]:
        """Return `publish`, or the equivalent of what pawl does itself, which a plan records for
        approval. The result is empty if the operator updates the template."""
        if self.publisher:
            return self.publisher.equivalent
        if not self.terraform:
            return ()
        variables = (f"-var={name}={value}" for name, value in self.variables_for(VERSION).items())
        return ("terraform", "apply", f"-target={self.terraform.resource}", *variables)
