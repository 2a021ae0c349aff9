"""The settings for running Terraform or OpenTofu."""

from __future__ import annotations

from collections.abc import Sequence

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


def parse_apply(argv: Sequence[str]) -> tuple[str, list[str]] | None:
    """Return the `-chdir` directory and the planning options of a `terraform apply` or `tofu apply`
    command. Return None for any other command."""
    if len(argv) < 2 or argv[0].rpartition("/")[2] not in ("terraform", "tofu"):
        return None
    words = list(argv[1:])
    directory = words.pop(0).removeprefix("-chdir=") if words[0].startswith("-chdir=") else "."
    if words[:1] != ["apply"]:
        return None
    return directory, [w for w in words[1:] if w.lstrip("-").partition("=")[0] != "auto-approve"]
