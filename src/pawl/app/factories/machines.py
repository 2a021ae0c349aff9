"""Build the provider that creates and deletes machines."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from pawl.core.adapters.user_classes import load_class
from pawl.core.ports.machines import Machines

if TYPE_CHECKING:
    from pawl.app.session.hosts import HostSession


def create_provider(session: HostSession) -> Machines | None:
    """Return the configured machine provider, or None if `machines.provider` is "none"."""
    config = session.config
    match config.machines.provider:
        case "none":
            return None
        case "terraform":
            from pawl.infra.terraform_cli.terraform import TerraformMachines

            return TerraformMachines(session.terraform)
        case "aws":
            return _aws(session)
        case name:
            provider: Machines = load_class("machines.provider", name)(config)
            return provider


def _aws(session: HostSession) -> Machines:
    from pawl.infra.aws.host_access import ConsoleKeys
    from pawl.infra.aws.host_keys import KnownHosts
    from pawl.infra.aws.machines import AwsMachines

    config = session.config
    aws, timeouts, balancer = config.aws, config.policy.timeouts, config.load_balancer
    arrivals = ConsoleKeys(
        session.aws,
        KnownHosts(Path(config.ssh.known_hosts), config.ssh.port),
        # lazy, because connections look up hosts through this provider
        lambda: session.connections,
        aws.host_keys,
        timeouts.read,
    )
    balancer_name = balancer.name if balancer and balancer.kind in ("aws-nlb", "aws-elb") else ""
    return AwsMachines(session.aws, aws.groups, arrivals, timeouts.machine_ready, balancer_name)
