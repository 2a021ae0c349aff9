"""The `hooks` section of pawl.yaml: commands that run around the drain of each node."""

from typing import Annotated, Literal

from msgspec import Meta

from pawl.core.model.names import Name
from pawl.core.model.settings.section import Duration, Section

HookPoint = Literal["before_drain", "after_drain", "before_uncordon", "after_uncordon"]
RebootPolicy = Literal["never", "if-required", "always"]


class HookConfig(Section, frozen=True, kw_only=True):
    """A command that pawl runs for each node that it drains. If the command fails, the run pauses.
    See docs/how-to/node-maintenance.md."""

    name: Name
    """Unique name of the hook, for plans, logs and `--hook`."""
    when: HookPoint
    """When the hook runs. Hooks with the same value run in the order in which they are listed."""
    run_on: Literal["host", "workstation"]
    """Where the hook runs: as root on the node's `host`, or on the `workstation` that runs pawl, in
    the directory of pawl.yaml."""
    command: Annotated[tuple[str, ...], Meta(min_length=1)]
    """The program and its arguments, which pawl runs without a shell. The command must be
    idempotent, because it can run again after a crash. It appears in the plan, so it must not
    contain secrets."""
    timeout: Annotated[Duration, Meta(ge=1)] = 600.0
    """Time limit for the hook, including all retries."""
    retry: bool = False
    """Whether to run the command every 10 seconds until it succeeds, for example to wait for a
    storage system."""
    pools: tuple[str, ...] = ()
    """Node pools that the hook applies to. By default, it applies to all nodes. To include hosts
    that run no kubelet, list `control-plane` or `etcd`."""
    on_demand: bool = False
    """Whether the hook runs only if you request it with `--hook NAME`, and then once per node. Use
    this for operating system updates."""

    def applies_to(self, pool: str, *, has_node: bool = True) -> bool:
        """Return whether the hook runs for a host in `pool`."""
        return pool in self.pools or (has_node and not self.pools)

    @property
    def milestone(self) -> str:
        """Return the name under which a step records that this hook has succeeded."""
        return f"hook {self.name}"
