"""`pawl maintain`: plan rolling maintenance that does not change the Kubernetes version."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

from cyclopts import Parameter

from pawl.cli.commands.plan import Containerd, Hooks, Output, Reboot, create_and_print
from pawl.cli.options import OUTPUT, SWITCH, ConfigFile
from pawl.core.model.errors import ConfigError


def maintain(
    *,
    hook: Hooks = None,
    reboot: Reboot = None,
    containerd: Containerd = "",
    renew_certificates: Annotated[
        bool, SWITCH, Parameter(help="Renew the control plane certificates that kubeadm manages.")
    ] = False,
    defragment_etcd: Annotated[
        bool, SWITCH, Parameter(help="Defragment the etcd members, one at a time.")
    ] = False,
    pool: Annotated[
        str, Parameter(help="Maintain only this node pool, `control-plane` or `etcd`.")
    ] = "",
    by: Annotated[
        str, Parameter(help="The author's user name in the web UI. Defaults to the current user.")
    ] = "",
    out: Annotated[Path | None, Parameter(help="Also write the plan to this file as JSON.")] = None,
    details: Annotated[bool, SWITCH, Parameter(help="Also show every step.")] = False,
    output: Annotated[Output, OUTPUT] = "text",
    config: ConfigFile = None,
) -> int:
    """Plan rolling maintenance, such as reboots, without changing the Kubernetes version.

    The cluster is not changed. As with `pawl plan`, you approve the plan with `pawl approve` and
    execute it with `pawl run`, and the exit codes are the same. Each node is drained once for all
    the requested work. Control plane and etcd hosts are maintained one at a time.

    For example:

        pawl maintain --reboot if-required  # only hosts with a pending reboot
        pawl maintain --hook os-update --reboot if-required
        pawl maintain --containerd 2.1.9 --pool default
        pawl maintain --renew-certificates --defragment-etcd
    """
    from pawl.app.plan import Goal
    from pawl.cli.goal import containerd_problems

    if problems := containerd_problems(containerd):
        raise ConfigError("pawl maintain", problems)
    reboots = reboot in ("if-required", "always")
    if not (hook or reboots or containerd or renew_certificates or defragment_etcd):
        options = "--hook, --reboot, --containerd, --renew-certificates or --defragment-etcd"
        raise ConfigError("pawl maintain", [f"specify the work to do with {options}"])
    goal = Goal(
        hooks=tuple(hook or ()),
        reboot=reboot,
        containerd=containerd.removeprefix("v"),
        renew_certificates=renew_certificates,
        defragment_etcd=defragment_etcd,
        pool=pool,
    )
    return create_and_print(goal, config, output, by=by, out=out, details=details)
