"""`pawl init`: a first pawl.yaml, from what the cluster tells or from a list of hosts."""

from __future__ import annotations

import os
import sys
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Annotated, Any

import msgspec
from cyclopts import Parameter

from pawl.adapters.config import draft, load_config, local_checks, login
from pawl.adapters.config.semantics import resolved
from pawl.adapters.files import write_atomic
from pawl.app.output import suggested
from pawl.cli.dash import MAY_BE_DASH
from pawl.cli.options import SWITCH
from pawl.cli.who import user
from pawl.model.errors import ConfigError, Unreachable
from pawl.model.settings.access import SshConfig
from pawl.model.settings.openssh import KEYS
from pawl.probes.kubeconfig import current


def init(
    hosts: Annotated[Path | None, MAY_BE_DASH] = None,
    /,
    *,
    kubeconfig: Annotated[Path | None, Parameter(name=["--kubeconfig", "-k"])] = None,
    inventory: Path | None = None,
    ssh_user: str = "",
    ssh_key: Path | None = None,
    ssh_port: int | None = None,
    ssh_agent: Annotated[bool, SWITCH] = False,
    ssh_config: Path | None = None,
    known_hosts: Path = Path("~/.ssh/known_hosts"),
    jump: str = "",
    load_balancer: str = "",
    output: Annotated[Path, MAY_BE_DASH, Parameter(name=["--output", "-o"])] = Path("pawl.yaml"),
    cluster: str = "",
    force: Annotated[bool, SWITCH] = False,
) -> int:
    """Write pawl.yaml from what the cluster tells over its API and SSH; say what was assumed.

    The cluster is only read. etcd's client certificate is copied from a control plane into pki/
    beside pawl.yaml, which its owner alone may read. A cluster that another tool upgrades is
    refused, with exit code 2 and the name of the tool.

    With a list of hosts it asks no cluster, and writes a draft with TODOs instead. The list has one
    host a line: name,address,role+role[,pool]. Roles are etcd, control-plane, worker and
    load-balancer.

    For example:

        pawl init --kubeconfig admin.conf --ssh-user ubuntu
        pawl init -k admin.conf --ssh-user ubuntu --ssh-agent --jump 203.0.113.7
        pawl init -k admin.conf --load-balancer lb=198.18.0.10
        pawl init -k admin.conf --inventory inventory/mycluster/inventory.ini
        pawl init hosts.csv -k admin.conf -o - | less

    Parameters
    ----------
    hosts
        A list of hosts; "-" reads it from standard input. Without it the cluster is asked.
    kubeconfig
        Default $KUBECONFIG, else ~/.kube/config.
    inventory
        An Ansible inventory, such as kubespray's: user, port, key and jump host come from it, where
        they are not given here. Where it names no user, you are it, as for Ansible.
    ssh_user
        Who logs in to the hosts; anybody but root needs sudo without a password. Default root.
    ssh_key
        Private key without a passphrase; default the first of ~/.ssh/id_ed25519, id_ecdsa, id_rsa.
    ssh_port
        Of sshd, on all hosts. Default 22.
    ssh_agent
        Ask the SSH agent for keys.
    ssh_config
        OpenSSH's configuration, such as ~/.ssh/config.
    known_hosts
        Where the hosts' keys are. No other is accepted.
    jump
        Reach the hosts through this one: user@host:port.
    load_balancer
        NAME=ADDRESS of the HAProxy before the API servers, where it has another address for SSH.
    output
        Where to write; "-" is standard output, and then no certificate is kept.
    cluster
        The cluster's name; default the kubeconfig's, which kubeadm calls `kubernetes`.
    force
        Overwrite an existing file.
    """
    source = kubeconfig or _usual()
    if not source.exists():
        raise ConfigError(str(source), ["no kubeconfig is there; name yours: --kubeconfig FILE"])
    printed = str(output) == "-"
    if not printed and output.exists() and not force:
        raise ConfigError(str(output), ["is there already; give --force to overwrite it"])
    if not output.parent.is_dir():
        raise ConfigError(str(output), [f"there is no directory {output.parent}; make it first"])
    if hosts is not None:
        return _write(output, _listed(hosts, source, cluster))
    base = Path.cwd() if printed else output.parent.resolve()
    outside = ""
    if inventory is not None:
        given = login.Login(user=ssh_user, port=ssh_port or 0, jump=jump, key=str(ssh_key or ""))
        told = login.of(inventory, given, config=ssh_config is not None, agent=ssh_agent)
        for file in told.encrypted:
            print(f"warning: {file} is encrypted; its variables are ignored.", file=sys.stderr)
        ssh_user, ssh_port, jump = told.user or user(), told.port, told.jump
        if told.key and not (ssh_agent or ssh_config):
            ssh_key = ssh_key or Path(told.key)
        outside = told.outside if not jump else ""
    ssh = {
        "user": ssh_user or "root",
        "port": ssh_port or 22,
        "key": _key(ssh_key, base, ssh_agent or ssh_config is not None),
        "known_hosts": _shown(known_hosts, base),
        "jump": jump,
        "agent": ssh_agent,
        "config": _shown(ssh_config, base) if ssh_config else "",
    }
    ssh = {name: value for name, value in ssh.items() if value not in ("", False, 22)}
    try:
        return _ask(source, ssh, base, output, cluster, _balancer(load_balancer), force=force)
    except Unreachable as error:
        if not outside:
            raise
        raise Unreachable(
            f"{error}. The inventory has other addresses than the cluster: --jump {outside} may "
            "lead to these"
        ) from error


def _ask(
    kubeconfig: Path,
    ssh: dict[str, Any],
    base: Path,
    output: Path,
    cluster: str,
    balancer: tuple[str, str] | None,
    *,
    force: bool,
) -> int:
    """Write pawl.yaml and etcd's client certificate from what the cluster tells."""
    import anyio

    from pawl.app.discovery.read import discover

    api = {"kubeconfig": _shown(kubeconfig, base)}
    login = {**ssh, **_absolute(ssh, base)}
    used = {k: v for k, v in login.items() if k != "known_hosts" or Path(v).exists()}
    if problems := local_checks.problems_of({"ssh": used, "api": api}, base):
        raise ConfigError("pawl init", problems)
    told = msgspec.convert(login, SshConfig)
    found = anyio.run(discover, kubeconfig, told, cluster, balancer)
    config, notes = found.draft.config, found.draft.notes
    if found.forward:
        ssh["forward"] = True
        notes = (*notes, "etcd or the API is closed to this machine: both are reached by SSH")
    data = {"cluster": config["cluster"], "hosts": config["hosts"], "ssh": ssh, **config}
    data |= {"api": {**config["api"], **api}, "backup": {"directory": "backups"}}
    written = draft.text_of(data, notes)
    if str(output) == "-":
        print(written, end="")
        print("pawl: etcd's client certificate was not kept: give a file with -o", file=sys.stderr)
        return 0
    for path, text in certificate(base, config["etcd"], found.credentials, force=force).items():
        path.parent.mkdir(mode=0o700, exist_ok=True)
        write_atomic(path, text.encode())
    write_atomic(output, written.encode(), 0o644)
    _named(output)
    _tell(output, config, notes)
    load_config(output)
    print("next: `pawl status`, and `pawl plan --to MINOR`; both only read")
    return 0


def certificate(
    base: Path, etcd: Mapping[str, str], credentials: Sequence[str], *, force: bool = False
) -> dict[Path, str]:
    """Return the files of etcd's client certificate, and what is to stand in them.

    Raises ConfigError where they hold something else, unless `force` is given."""
    names = ("ca", "cert", "key")
    files = {base / etcd[name]: text for name, text in zip(names, credentials, strict=True)}
    other = [f for f, text in files.items() if f.exists() and f.read_text() != text]
    if other and not force:
        why = "is there already, and may be another cluster's"
        how = "write to a directory of its own, or give --force"
        raise ConfigError("pawl init", [f"{file}: {why}; {how}" for file in other])
    return files


def _write(output: Path, written: str) -> int:
    """Write the draft from a list of hosts."""
    if str(output) == "-":
        print(written, end="")
        return 0
    write_atomic(output, written.encode(), 0o644)
    _named(output)
    print(f"wrote {output}; next: fix its TODOs, then `pawl config check`")
    return 0


def _named(output: Path) -> None:
    """Have the next commands name this file where they would not find it by themselves."""
    if output.absolute() != Path("pawl.yaml").absolute():
        suggested.remember({"--config": str(output)})


def _tell(output: Path, config: dict[str, Any], notes: Sequence[str]) -> None:
    """Print what was written, and what was assumed."""
    roles = Counter("+".join(h["roles"]) for h in config["hosts"])
    counted = ", ".join(f"{number} {role}" for role, number in roles.items())
    print(f"wrote {output}: cluster {config['cluster']} with {counted}")
    layout = config.get("layout", {})
    if layout.get("kind") == "kubeadm":
        print("its components run as kubeadm lays them out: static pods, a kubelet from a package")
        for component, program in layout.get("programs", {}).items():
            print(f"but {component} as a unit that starts {program['file']}")
    else:
        print("its components run as systemd units")
    if balancer := config.get("load_balancer", {}).get("host"):
        print(f"HAProxy on {balancer} takes API servers out of use before they stop")
    print(f"kept etcd's client certificate in {output.parent / 'pki'}, for its owner alone to read")
    for note in notes:
        print(f"- {note}")


def _listed(hosts: Path, kubeconfig: Path, cluster: str) -> str:
    """Return a draft for a list of hosts, which asks nobody."""
    try:
        data = sys.stdin.buffer.read() if str(hosts) == "-" else hosts.read_bytes()
    except OSError as error:
        raise ConfigError(str(hosts), [f"cannot be read: {error.strerror}"]) from error
    listed = draft.hosts_from(data, str(hosts))
    context = current(kubeconfig)
    name = cluster or context.cluster_name
    return draft.draft(kubeconfig.absolute(), listed, name, context.cluster.server)


def _usual() -> Path:
    """Return the kubeconfig that kubectl would take. Raises ConfigError where it merges several."""
    named = [n for n in os.environ.get("KUBECONFIG", "").split(os.pathsep) if n]
    files = list(dict.fromkeys(Path(name).expanduser() for name in named or ["~/.kube/config"]))
    there = [file for file in files if file.is_file()] or files[:1]
    if len(there) > 1:
        raise ConfigError(
            "$KUBECONFIG",
            [
                "names several files, and pawl reads one: `kubectl config view --flatten --minify "
                ">admin.conf`, then `pawl init --kubeconfig admin.conf`"
            ],
        )
    return there[0]


def _key(given: Path | None, base: Path, optional: bool) -> str:
    """Return the setting `key`; "" where another way to log in was asked for."""
    if given is None and optional:
        return ""
    usual = (Path("~/.ssh", name) for name in KEYS)
    key = given or next((key for key in usual if key.expanduser().is_file()), None)
    if key is None:
        why = f"~/.ssh has none of {', '.join(KEYS)}: name your key, --ssh-key FILE, or --ssh-agent"
        raise ConfigError("pawl init", [why])
    return _shown(key, base)


def _shown(path: Path, base: Path) -> str:
    """Return a path as pawl.yaml has it: relative where it lies beside it, else from the home."""
    full = path.expanduser().absolute()
    if full.is_relative_to(base):
        return str(full.relative_to(base))
    home = Path.home()
    return f"~/{full.relative_to(home)}" if full.is_relative_to(home) else str(full)


def _absolute(ssh: dict[str, Any], base: Path) -> dict[str, str]:
    files = ("key", "known_hosts", "config")
    return {name: str(resolved(base, ssh[name])) for name in files if name in ssh}


def _balancer(given: str) -> tuple[str, str] | None:
    """Return the name and the address of --load-balancer."""
    name, _, address = given.partition("=")
    if given and not (name and address):
        raise ConfigError("--load-balancer", [f"`{given}` is not NAME=ADDRESS"])
    return (name, address) if given else None
