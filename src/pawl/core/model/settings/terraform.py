"""The settings for running Terraform or OpenTofu."""

from pawl.core.model.settings.section import LocalPath, Section


class TerraformConfig(Section, frozen=True, kw_only=True):
    """A Terraform or OpenTofu root module. See docs/how-to/terraform.md."""

    directory: LocalPath
    """Directory of the root module, in which you ran `terraform init`."""
    command: tuple[str, ...] = ("terraform",)
    """The Terraform executable and any leading arguments, such as `[tofu]`."""
    var_files: tuple[LocalPath, ...] = ()
    """Variable files that Terraform does not load automatically."""
    environment: tuple[str, ...] = ()
    """Additional environment variables to pass to Terraform, by name or glob pattern
    (`VAULT_*`)."""
    acknowledged: tuple[str, ...] = ()
    """Changes that you have reviewed and that pawl would otherwise refuse to apply. Copy each entry
    from the refusal."""

    @property
    def root(self) -> TerraformConfig:
        """Return only the settings that select the root module and its state."""
        return TerraformConfig(
            directory=self.directory,
            command=self.command,
            var_files=self.var_files,
            environment=self.environment,
        )
