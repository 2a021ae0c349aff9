"""The `kops` setting of a machine group."""

from pawl.core.model.names import Name
from pawl.core.model.settings.add_ons import VERSION
from pawl.core.model.settings.section import Section


class KopsConfig(Section, frozen=True, kw_only=True):
    """The kOps cluster that contains the Auto Scaling group. pawl runs `kops` to update the
    group's launch template. See docs/how-to/kops.md."""

    cluster: Name
    """Name of the cluster in kOps."""
    state_store: str = ""
    """URL of the kOps state store, such as `s3://example-kops`. By default, kOps reads
    `KOPS_STATE_STORE` or its configuration file."""

    @property
    def options(self) -> tuple[str, ...]:
        """Return the options with which `kops` finds the cluster."""
        store = (f"--state={self.state_store}",) if self.state_store else ()
        return (f"--name={self.cluster}", *store)

    @property
    def equivalent(self) -> tuple[str, ...]:
        return ("kops", "update", "cluster", *self.options, VERSION)

    def describe(self, version: str) -> str:
        return (
            f"Runs `kops update cluster` for Kubernetes {version}, which updates the launch "
            f"template, the boot files and the add-ons from the spec of {self.cluster}."
        )
