"""The part of a session that reaches machines, through their groups and over SSH."""

import contextlib
import resource
from collections.abc import Mapping
from functools import cached_property

from pawl.app.session.local import LocalSession
lazy from pawl.app.factories.groups import create_drivers, create_publishers
lazy from pawl.core.adapters.etcd.endpoints import EtcdEndpoints
lazy from pawl.core.adapters.hosts import Connections, Inventory, SshHosts, StaticPods, Units
lazy from pawl.core.adapters.hosts.flag_validator import BinaryFlagValidator
lazy from pawl.core.adapters.hosts.sudo import read_password
lazy from pawl.core.ports.cloud import CloudAccess
lazy from pawl.core.ports.groups import GroupDriver
lazy from pawl.core.ports.hosts import Runtime
lazy from pawl.core.ports.inuse import FlagValidator
lazy from pawl.core.ports.templates import Templates
lazy from pawl.infra.aws.access import AwsAccess
lazy from pawl.infra.publishers import GroupTemplates, Publisher
lazy from pawl.infra.terraform_cli.command import Terraform
lazy from pawl.infra.terraform_cli.root_module import RootModule


def raise_open_file_limit() -> None:
    """Raise the open file limit to its maximum, since pawl keeps many hosts or journals open."""
    soft_limit, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    # macOS reports no hard limit, but may reject more than OPEN_MAX (setrlimit(2)).
    limit = max(soft_limit, 10240) if hard_limit == resource.RLIM_INFINITY else hard_limit
    with contextlib.suppress(OSError, ValueError):
        resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard_limit))


class HostSession(LocalSession):
    """A cluster session with the group drivers, SSH connections and adapters that use them."""

    @cached_property
    def groups(self) -> Mapping[str, GroupDriver]:
        return create_drivers(self, self.root_modules, self.publishers)

    @cached_property
    def publishers(self) -> Mapping[str, Publisher]:
        return create_publishers(self)

    @cached_property
    def root_modules(self) -> list[RootModule]:
        roots = dict.fromkeys(g.terraform.root for g in self.config.groups if g.terraform)
        return [
            RootModule(root, self.config, self.state_dir, self.child_environment(root.environment))
            for root in roots
        ]

    @cached_property
    def templates(self) -> Templates | None:
        directory = self.path.resolve().parent
        return GroupTemplates(
            self.config, directory, self.root_modules, self.groups, self.publishers
        )

    @cached_property
    def infrastructure(self) -> Terraform | None:
        """The Terraform module that is applied after a merge; None without one."""
        modules = (self.config.gitops.terraform, *(g.terraform for g in self.config.groups))
        if (config := next(filter(None, modules), None)) is None:
            return None
        terraform = Terraform(
            config, self.state_dir / "terraform", self.child_environment(config.environment)
        )
        self._stack.callback(terraform.discard)
        return terraform

    @cached_property
    def cloud(self) -> CloudAccess | None:
        return AwsAccess(self.aws, self.config) if self.config.groups or self._uses_aws else None

    @cached_property
    def inventory(self) -> Inventory:
        config = self.config
        grouped = any(group.role == "etcd" for group in config.groups)
        urls = config.etcd.endpoints if config.etcd else ()
        endpoints = EtcdEndpoints(urls, grouped=grouped, stacked=config.has_joining_members)
        return Inventory(config.hosts, self.groups, endpoints)

    @cached_property
    def connections(self) -> Connections:
        raise_open_file_limit()
        ssh, timeouts = self.config.ssh, self.config.policy.timeouts
        password = read_password(ssh, self.config.cluster) if ssh else ""
        connections = Connections(ssh, self.inventory, timeouts=timeouts, sudo_password=password)
        self._stack.push_async_callback(connections.aclose)
        return connections

    async def host_access_errors(self) -> tuple[str, ...]:
        """Return an error message for each configured host where pawl cannot log in as root."""
        names = [h.name for h in self.config.hosts]
        return await self.connections.access_errors(names, self.config.policy.timeouts.ssh)

    @cached_property
    def hosts(self) -> SshHosts:
        return SshHosts(self.connections, self.config.layout, self.config.policy.timeouts)

    @cached_property
    def runtime(self) -> Runtime:
        config = self.config
        arguments = self.hosts, config.layout, config.policy.timeouts
        packages = bool(config.artifacts.containerd_packages)
        if config.layout.kind != "kubeadm":
            return Units(*arguments, containerd_packages=packages)
        return StaticPods(
            *arguments, containerd_packages=packages, proxied_port=config.proxied_port
        )

    @cached_property
    def flag_validator(self) -> FlagValidator:
        return BinaryFlagValidator(self.artifacts, self.inventory.all())
