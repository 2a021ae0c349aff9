"""The section `gitops` of pawl.yaml: how pull requests upgrade a cluster."""

from pawl.core.model.settings.section import LocalPath, Seconds, Section
from pawl.core.model.settings.terraform import TerraformConfig


class GitopsConfig(Section, frozen=True, kw_only=True):
    """Settings for upgrading this cluster through pull requests. See docs/how-to/gitops.md."""

    branch: str = "main"
    """The target branch of the pull requests that `promote` and `revert` prepare.
    `pawl gitops apply` ignores this setting and takes `--branch` from the CI job."""
    versions: LocalPath = "versions.auto.tfvars.json"
    """The JSON, `.tfvars` or `.tf` file that an upgrade pull request changes. pawl reads
    `kubernetes_version` and `etcd_version`, or `kubernetes` and `etcd`, and ignores the rest."""
    terraform: TerraformConfig | None = None
    """The root module to check for each pull request and to apply after each merge. Defaults to the
    module of the first group with `terraform` settings."""
    soak: Seconds = 0.0
    """Time that a version must run in this cluster before it is promoted to the next
    environment."""
    allow_untested: bool = False
    """Plan a minor version that pawl has not been tested with, like `pawl plan
    --allow-untested`."""
