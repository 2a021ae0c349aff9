"""The section `aws` of pawl.yaml."""

from __future__ import annotations

from typing import Literal

from pawl.core.model.settings.section import Section


class AwsGroupConfig(Section, frozen=True, kw_only=True):
    """An Auto Scaling group whose instances pawl replaces. pawl adds one instance to the group,
    then terminates an old instance once it is drained."""

    name: str
    """Name of the Auto Scaling group."""
    role: Literal["control-plane", "worker"]
    """Role of the group's instances."""
    pool: str = "default"
    """Node pool of the group's instances, like `pool` in `hosts`."""


class AwsConfig(Section, frozen=True, kw_only=True):
    """AWS resources of the cluster. Credentials are not configured here: pawl uses the standard AWS
    credential chain (AWS_PROFILE, an assumed role, the instance profile). See
    docs/how-to/aws.md."""

    region: str = ""
    """AWS region, such as eu-central-1. Defaults to the region in your AWS configuration."""
    groups: tuple[AwsGroupConfig, ...] = ()
    """The cluster's Auto Scaling groups, for `machines.provider: aws`."""
    host_keys: Literal["console", "certificate"] = "console"
    """How pawl verifies the SSH host key of a new instance. `console`: pawl reads the key that
    cloud-init prints to the instance console and adds it to `ssh.known_hosts`. `certificate`: the
    key is signed by a certificate authority listed in `ssh.known_hosts`."""
