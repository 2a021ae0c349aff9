"""`tools/lab`: create and manage a local test cluster that consists of VM-like machines."""

import os
import shlex
import shutil
import sys
from collections.abc import Sequence
from typing import Annotated, Any

import anyio
import msgspec
from cyclopts import App, CycloptsError, Parameter

from lab import load as traffic
from lab.demo import demo
from lab.immutable.account import Account
from lab.kubeadm.node import V1BETA4_SINCE
from lab.kubeadm.releases import CRICTL_OPTIONAL_SINCE, by_kubeadm, default_etcd
from lab.kubeadm.vm_node import KUBELET_PATCHES_SINCE
from lab.labs import open_lab, prefetching
from lab.machines.addressing import capacity
from lab.spec import LabRole, LabSpec, Layout, Topology
from lab.store import default_root, labs
from lab.versions import resolve
from pawl.cli import main as pawl_main
from pawl.cli.options import Format, Output, format_default
from pawl.cli.tabular import emit
from pawl.core.adapters.files import cache_home
from pawl.core.model.errors import ConfigError, PawlError
from pawl.core.model.version import Minor

Name = Annotated[str, Parameter(name="--name", help="The name of the lab.")]
Machine = Annotated[str, Parameter(help="The name of the machine.")]

DEFAULT = "lab"
K8S_DEFAULT = ("kubernetes", "1.36")
ETCD_DEFAULT = ("etcd", "3.5")

app = App(
    name="tools/lab",
    version_flags=(),
    suppress_keyboard_interrupt=False,  # `main` prints how to continue
    default_parameter=Parameter(show_default=format_default),
    help=(
        "Manage a lab, a local test cluster of systemd hosts that run real etcd, Kubernetes, "
        "containerd and HAProxy. Each host has its own SSH server, address and disks. Needs root."
    ),
)
machine = App(name="machine", help="Manage the individual machines of a lab.")
app.command(machine)
app.command(demo)


def main(argv: Sequence[str] | None = None) -> None:
    """Run the command with `argv` (default: the process's arguments), and exit as pawl does."""
    args = sys.argv[1:] if argv is None else list(argv)

    def dispatch(remaining: list[str]) -> object:
        # In `ssh`, an option such as -v belongs to the remote command.
        words = args if args[:1] == ["ssh"] else remaining
        try:
            return app(words, result_action="return_value", exit_on_error=False, print_error=False)
        except CycloptsError as error:
            hint = "`tools/lab COMMAND --help` lists the options, with examples"
            raise PawlError(f"{str(error).strip()}\n{hint}") from error

    pawl_main.main(args, dispatch)


def _print(rows: list[dict[str, Any]], output: Format) -> None:
    emit(rows, tuple(rows[0]) if rows else (), output)


@app.command
def up(
    *,
    name: Name = DEFAULT,
    kubernetes: Annotated[str, Parameter(help="Minor or exact version.")] = K8S_DEFAULT[1],
    etcd: Annotated[
        str, Parameter(help="Minor or exact version. Default: 3.5, or the minor that kubeadm uses.")
    ] = "",
    to: Annotated[
        tuple[str, ...],
        Parameter(
            help="Kubernetes upgrade target for a kubeadm lab's mirror. Default: the next minor.",
            negative=(),
        ),
    ] = (),
    etcd_to: Annotated[
        tuple[str, ...], Parameter(help="etcd upgrade target for the mirror.", negative=())
    ] = (),
    containerd_to: Annotated[
        str, Parameter(help="containerd release to serve as a package on a kubeadm lab's mirror.")
    ] = "",
    layout: Annotated[
        Layout,
        Parameter(
            help="Use systemd units (pawl), kubeadm, kubespray, or emulated AWS (immutable)."
        ),
    ] = "pawl",
    topology: Annotated[
        Topology,
        Parameter(help="Run etcd on its own or on control plane machines (default layout only)."),
    ] = "external",
    control_planes: Annotated[int, Parameter(help="The number of control plane nodes.")] = 3,
    etcd_members: Annotated[int, Parameter(help="The number of external etcd members.")] = 3,
    workers: Annotated[int, Parameter(help="The number of worker nodes.")] = 3,
    cri_o: Annotated[
        int, Parameter(help="Use CRI-O, not containerd, on the last N kubeadm control plane nodes.")
    ] = 0,
    vms: Annotated[
        tuple[str, ...],
        Parameter(name="--vm", help="Run this kubeadm node as a virtual machine.", negative=()),
    ] = (),
    crictl: Annotated[
        bool, Parameter(help="Install crictl on kubeadm nodes. Optional from Kubernetes 1.32.")
    ] = True,
    slow_host: Annotated[
        bool, Parameter(help="Adapt a kubeadm lab to a host with an emulated CPU.", negative=())
    ] = False,
    encryption: Annotated[bool, Parameter(help="Encrypt Secrets at rest.", negative=())] = False,
    monitoring: Annotated[
        bool, Parameter(help="Run Prometheus on a dedicated machine.", negative=())
    ] = False,
    scrape: Annotated[float, Parameter(help="The Prometheus scrape interval in seconds.")] = 5.0,
) -> None:
    """Create a lab, or repair one that was interrupted or has a broken machine.

    An existing lab keeps its original settings.

    For example:

        tools/lab up
        tools/lab up --name small --control-planes 1 --etcd-members 1 --workers 1
        tools/lab up --monitoring --scrape 2
        tools/lab up --name stacked --topology stacked --kubernetes 1.37 --etcd 3.6
        tools/lab up --name kubeadm --layout kubeadm --workers 2 --cri-o 1
        tools/lab up --name old --layout kubeadm --kubernetes 1.31 --to 1.34
        tools/lab up --name kubespray --layout kubespray --control-planes 1 --workers 1
        tools/lab up --name aws --layout immutable --kubernetes 1.30 --etcd 3.4
    """
    problems = [
        f"--{option} {given}: must be from {least} to {capacity(role)}"
        for option, given, least, role in (
            ("control-planes", control_planes, 1, "control-plane"),
            ("etcd-members", etcd_members, 1, "etcd"),
            ("workers", workers, 0, "worker"),
        )
        if not least <= given <= capacity(role)
    ]
    if not 1 <= scrape <= 60:
        problems.append(f"--scrape {scrape:g}: must be from 1 to 60 seconds")
    if layout != "pawl":
        problems += [
            f"--{option}: not supported with --layout {layout}"
            for option, given in (("encryption", encryption), ("monitoring", monitoring))
            if given
        ]
    elif to or etcd_to:
        problems.append("--to and --etcd-to require --layout kubeadm or kubespray")
    if containerd_to and layout != "kubeadm":
        problems.append("--containerd-to requires --layout kubeadm")
    if not 0 <= cri_o <= (control_planes if layout == "kubeadm" else 0):
        problems.append(f"--cri-o {cri_o}: only for control planes of --layout kubeadm")
    kubernetes = resolve("kubernetes", kubernetes)
    nodes = [f"cp-{n + 1}" for n in range(control_planes - cri_o)]
    nodes += [f"worker-{n + 1}" for n in range(workers)]
    problems += [f"--vm {vm}: must be one of {', '.join(nodes)}" for vm in vms if vm not in nodes]
    if vms and (layout != "kubeadm" or Minor.parse(kubernetes) < KUBELET_PATCHES_SINCE):
        problems.append(
            f"--vm requires --layout kubeadm and Kubernetes {KUBELET_PATCHES_SINCE} or newer"
        )
    needs_crictl = layout != "kubeadm" or cri_o or Minor.parse(kubernetes) < CRICTL_OPTIONAL_SINCE
    if needs_crictl and not crictl:
        problems.append(
            f"--no-crictl requires --layout kubeadm, containerd and Kubernetes "
            f"{CRICTL_OPTIONAL_SINCE} or newer"
        )
    is_small = layout == "kubeadm" and control_planes == 1
    if slow_host and not (is_small and Minor.parse(kubernetes) >= V1BETA4_SINCE):
        problems.append(
            "--slow-host requires --layout kubeadm, --control-planes 1 and Kubernetes "
            f"{V1BETA4_SINCE} or newer"
        )
    if problems:
        raise ConfigError("tools/lab up", problems)
    etcd = etcd or (ETCD_DEFAULT[1] if layout == "pawl" else default_etcd(kubernetes))
    spec = LabSpec(
        name=name,
        index=0,
        versions={"kubernetes": kubernetes, "etcd": resolve("etcd", etcd)},
        topology=topology,
        control_planes=control_planes,
        etcd_members=etcd_members,
        workers=workers,
        cri_o=cri_o,
        vms=vms,
        slow_host=slow_host,
        crictl=crictl,
        containerd_target=containerd_to,
        encryption=encryption,
        scrape=scrape if monitoring else 0.0,
    )
    if layout != "pawl":
        spec = by_kubeadm(spec, layout, to=to, etcd_to=etcd_to)
    lab = open_lab(name)
    if name in labs(default_root()):
        for line in ignored_setting_warnings(lab.spec, spec):
            print(line, file=sys.stderr)
        lab.up(spec)
    else:
        with prefetching(spec):
            lab.up(spec)


SETTINGS = (
    "layout",
    "targets",
    "etcd_targets",
    "containerd_target",
    "topology",
    "control_planes",
    "etcd_members",
    "workers",
    "cri_o",
    "vms",
    "slow_host",
    "crictl",
    "encryption",
    "scrape",
)


def ignored_setting_warnings(existing: LabSpec, requested: LabSpec) -> list[str]:
    """Return a warning for each requested setting that differs from the existing lab's value.

    Settings left at their default are not treated as requested.
    """
    defaults = LabSpec(
        name="", index=0, versions={p: resolve(p, v) for p, v in (K8S_DEFAULT, ETCD_DEFAULT)}
    )
    settings = [
        (
            name.replace("_", "-"),
            getattr(requested, name),
            getattr(existing, name),
            getattr(defaults, name),
        )
        for name in SETTINGS
    ]
    settings += [
        (p, requested.versions[p], existing.versions[p], defaults.versions[p])
        for p in defaults.versions
    ]
    return [
        f"lab {requested.name} already exists and keeps its setting {name} {actual}; ignoring "
        f"{value}"
        for name, value, actual, default in settings
        if value not in (actual, default)
    ]


@app.command
def down(*, name: Name = DEFAULT) -> None:
    """Delete a lab, revert its changes to the host, and list the changes that remain.

    For example:

        tools/lab down --name small
    """
    existed = name in labs(default_root())
    remaining = open_lab(name).down()  # also cleans up after a lab whose record is missing
    if not existed:
        print(f"there was no lab {name!r} (labs: {_lab_names()})", file=sys.stderr)
        return
    if labs(default_root()):
        remaining.append(f"other labs and their kernel settings: {_lab_names()}")
    if (installed := cache_home() / "installed-packages").exists():  # written by tools/setup
        names = " ".join(sorted(set(installed.read_text().split())))
        remaining.append(f"the Debian packages from all runs of tools/setup: {names}")
    remaining.append(f"the cache, which you can delete if no lab exists: {cache_home()}")
    heading = f"Lab {name} was deleted. These changes to the host remain:"
    print(heading, *remaining, sep="\n  - ", file=sys.stderr)


def _lab_names() -> str:
    return ", ".join(labs(default_root())) or "none"


@app.command(name="list")
def list_(*, output: Output = "table") -> None:
    """List the labs on this machine.

    For example:

        tools/lab list -o json
    """
    rows = []
    for name in labs(default_root()):
        spec = open_lab(name).spec
        rows.append(
            {
                "name": name,
                "topology": spec.topology,
                "versions": spec.versions,
                "hosts": str(spec.network.hosts),
            }
        )
    if not rows:
        print("no labs; `tools/lab up` creates one", file=sys.stderr)
    if rows or output != "table":
        _print(rows, output)


@app.command
def status(*, name: Name = DEFAULT, output: Output = "table") -> int:
    """Show whether each machine is running and serving. The exit code is 1 if any is not.

    The versions shown are those of the machine images. `pawl status` shows the running versions.

    For example:

        tools/lab status --name small -o json
    """
    found = open_lab(name).status()
    _print([msgspec.to_builtins(m) for m in found], output)
    return 0 if all(m.serving for m in found) else 1


@app.command
def config(*, name: Name = DEFAULT) -> None:
    """Print the path of the lab's pawl.yaml.

    For example:

        pawl status --config "$(tools/lab config)"
    """
    lab = open_lab(name)
    lab.dir.read()
    print(lab.dir.config)


@app.command
def kubeconfig(*, name: Name = DEFAULT) -> None:
    """Print the path of the administrator's kubeconfig, which goes through the load balancer.

    For example:

        kubectl --kubeconfig "$(tools/lab kubeconfig)" get nodes
    """
    lab = open_lab(name)
    lab.dir.read()
    print(lab.dir.kubeconfig)


@app.command
def env(*, name: Name = DEFAULT) -> None:
    """Print the shell commands that connect pawl and OpenTofu to an immutable lab's AWS emulator.

    For example:

        eval "$(tools/lab env --name aws)"
    """
    lab = open_lab(name)
    if lab.spec.layout != "immutable":
        raise PawlError(f"lab {name} has no AWS emulator; create a lab with `--layout immutable`")
    for variable, value in Account(lab.dir).environment.items():
        print(f"export {variable}={shlex.quote(value)}")
    if tofu := shutil.which("tofu"):  # tools/setup may have installed it in pawl's cache
        print(f'export PATH="$PATH":{shlex.quote(os.path.dirname(tofu))}')


@app.command
def ssh(
    host: Annotated[str, Parameter(help="Name of the machine.")],
    /,
    *command: Annotated[
        str, Parameter(allow_leading_hyphen=True, help="The command to run. Defaults to a shell.")
    ],
    name: Name = DEFAULT,
) -> None:
    """Log in to a machine, or run a command there.

    For example:

        tools/lab ssh etcd-1
        tools/lab ssh --name small worker-1 -- journalctl -u kubelet -n 20
    """
    lab = open_lab(name)
    address = lab.machine(host).address()
    argv = ["ssh", "-i", str(lab.dir.ssh / "id_ed25519")]
    argv += ["-o", f"UserKnownHostsFile={lab.dir.ssh / 'known_hosts'}", "-o", "LogLevel=ERROR"]
    argv += ["-o", "IdentitiesOnly=yes", "-o", "StrictHostKeyChecking=yes", f"root@{address}"]
    os.execvp("ssh", [*argv, "--", *command] if command else argv)


@app.command
def load(
    *,
    name: Name = DEFAULT,
    rate: Annotated[int, Parameter(help="Requests per second per workload, at most 200.")] = 20,
    seconds: Annotated[float, Parameter(help="The duration in seconds.")] = 10.0,
    output: Output = "table",
) -> int:
    """Send rate-limited traffic to the lab's workloads. The exit code is 1 if a request failed.

    For example:

        tools/lab load --rate 50 --seconds 30
    """
    if not 1 <= rate <= traffic.MAX_RATE or seconds <= 0:
        raise ConfigError(
            "tools/lab load",
            [
                f"--rate {rate} --seconds {seconds:g}: the rate must be from 1 to "
                f"{traffic.MAX_RATE} requests per second (the load generator shares this machine "
                "with the lab), and the duration must be greater than 0"
            ],
        )
    found = anyio.run(lambda: traffic.send(open_lab(name).spec, rate=rate, seconds=seconds))
    _print([msgspec.to_builtins(t) for t in found], output)
    return 1 if any(t.failed for t in found) else 0


def _parse_image_options(
    kubernetes: str | None, etcd: str | None, flag: tuple[str, ...] | None
) -> tuple[dict[str, str], dict[str, tuple[str, ...]] | None]:
    versions = {
        product: resolve(product, version)
        for product, version in (("kubernetes", kubernetes), ("etcd", etcd))
        if version
    }
    if flag is None:
        return versions, None
    flags: dict[str, tuple[str, ...]] = {}
    for entry in flag:
        component, found, text = entry.partition(":")
        if not found or not text.startswith("--") or " " in text:
            raise ConfigError("--flag", [f"{entry!r} is not COMPONENT:--flag=value"])
        flags[component] = (*flags.get(component, ()), text)
    return versions, flags


Kubernetes = Annotated[
    str | None, Parameter(name="--kubernetes", help="The Kubernetes version of the machine image.")
]
Etcd = Annotated[
    str | None, Parameter(name="--etcd", help="The etcd version of the machine image.")
]
Flag = Annotated[
    tuple[str, ...] | None,
    Parameter(name="--flag", help="COMPONENT:--flag=value, as cloud-init sets it.", negative=()),
]


@machine.command
def add(
    machine_name: Machine,
    /,
    *,
    role: Annotated[LabRole, Parameter(help="The role of the machine.")],
    pool: Annotated[str, Parameter(help="The node pool to join.")] = "default",
    name: Name = DEFAULT,
    kubernetes: Kubernetes = None,
    etcd: Etcd = None,
    flag: Flag = None,
) -> None:
    """Add and start a machine. A new API server is not added to the load balancer automatically.

    For example:

        tools/lab machine add worker-4 --role worker --kubernetes 1.37
    """
    versions, flags = _parse_image_options(kubernetes, etcd, flag)
    open_lab(name).add(machine_name, role, pool=pool, versions=versions, flags=flags)


@machine.command
def replace(
    machine_name: Machine,
    /,
    *,
    name: Name = DEFAULT,
    kubernetes: Kubernetes = None,
    etcd: Etcd = None,
    flag: Flag = None,
    blank_disk: Annotated[
        bool, Parameter(help="Also erase the data disk, to test that failure.", negative=())
    ] = False,
) -> None:
    """Delete a machine and recreate it with the same name, address and data disk.

    For example:

        tools/lab machine replace etcd-2 --etcd 3.6
        tools/lab machine replace cp-1 --kubernetes 1.37 \\
            --flag kube-apiserver:--emulated-version=1.36
    """
    versions, flags = _parse_image_options(kubernetes, etcd, flag)
    open_lab(name).replace(machine_name, versions=versions, flags=flags, blank_disk=blank_disk)


@machine.command
def remove(machine_name: Machine, /, *, name: Name = DEFAULT) -> None:
    """Remove a machine with its disks and its address.

    For example:

        tools/lab machine remove worker-4
    """
    lab = open_lab(name)
    lab.machine(machine_name)
    lab.remove(machine_name)


@machine.command(name="power-off")
def power_off(
    machine_name: Machine,
    /,
    *,
    name: Name = DEFAULT,
    gracefully: Annotated[
        bool, Parameter(help="Shut down cleanly instead of cutting the power.", negative=())
    ] = False,
) -> None:
    """Cut a machine's power.

    For example:

        tools/lab machine power-off cp-2
    """
    open_lab(name).power_off(machine_name, gracefully=gracefully)


@machine.command(name="power-on")
def power_on(machine_name: Machine, /, *, name: Name = DEFAULT) -> None:
    """Start a powered-off machine, and wait until its SSH server responds.

    For example:

        tools/lab machine power-on cp-2
    """
    open_lab(name).power_on(machine_name)


@machine.command
def reboot(machine_name: Machine, /, *, name: Name = DEFAULT) -> None:
    """Power-cycle a machine. For a clean reboot, use `tools/lab ssh NAME reboot`.

    For example:

        tools/lab machine reboot worker-1
    """
    open_lab(name).reboot(machine_name)
