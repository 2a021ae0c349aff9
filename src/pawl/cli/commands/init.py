"""`pawl init`: generate a pawl.yaml by inspecting a cluster, or from a list of hosts."""

import os
import sys
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Annotated, Any

import msgspec
from cyclopts import Parameter
lazy import anyio

from pawl.cli.dash import MAY_BE_DASH
from pawl.cli.options import SWITCH
from pawl.core import user_files
from pawl.core.adapters.config import access, draft, load_config, local_checks, login
from pawl.core.adapters.config.semantics import resolve_path
from pawl.core.adapters.files import write_atomic
from pawl.core.adapters.git_ignore import CREDENTIALS, create_ignored
from pawl.core.kubeconfig.context import current_context
from pawl.core.kubeconfig.files import extract_context, kubeconfig_files
from pawl.core.model.errors import ConfigError, Unreachable
from pawl.core.model.settings.access import EtcdConfig, SshConfig
from pawl.core.model.settings.config import KubesprayConfig
from pawl.core.model.settings.layout import LayoutConfig
from pawl.core.model.settings.machines import HostConfig
from pawl.output import suggested
lazy from pawl.app.discovery.read import discover
lazy from pawl.app.discovery.terraform import detect_command, with_terraform_groups
lazy from pawl.app.discovery.without_ssh import discover_without_ssh
lazy from pawl.core.adapters.config import kubespray

NEXT_COMMANDS = "next: `pawl status`, then `pawl plan --to MINOR`; both are read-only"
FOREIGN_FILE = (
    "already exists and may belong to another cluster; write to a separate directory, or pass "
    "--force"
)


def init(
    hosts: Annotated[Path | None, MAY_BE_DASH] = None,
    /,
    *,
    kubeconfig: Annotated[Path | None, Parameter(name=["--kubeconfig", "-k"])] = None,
    context: str = "",
    inventory: Path | None = None,
    kubespray: Path | None = None,
    ssh_user: str = "",
    ssh_key: Path | None = None,
    ssh_port: int | None = None,
    sudo_password_file: Path | None = None,
    ssh_config: Path | None = None,
    known_hosts: Path | None = None,
    jump: str = "",
    load_balancer: str = "",
    no_ssh: Annotated[bool, SWITCH] = False,
    terraform: Path | None = None,
    var_file: Annotated[tuple[Path, ...], Parameter(negative="")] = (),
    etcd_endpoints: str = "",
    etcd_ca: Path | None = None,
    etcd_cert: Path | None = None,
    etcd_key: Path | None = None,
    output: Annotated[Path, MAY_BE_DASH, Parameter(name=["--output", "-o"])] = Path("pawl.yaml"),
    cluster: str = "",
    force: Annotated[bool, SWITCH] = False,
) -> int:
    """Generate a pawl.yaml by inspecting the cluster over its API and SSH, and list assumptions.

    The cluster is not changed. The etcd client certificate is copied from a control plane node to
    pki/ next to pawl.yaml, readable only by you. If another tool manages the cluster, the command
    names that tool and exits with code 2.

    With --no-ssh, pawl needs only a kubeconfig, and accepts any cluster.

    If you pass a list of hosts, the cluster is not contacted and the result is a draft with TODOs.
    The list has one host per line: name,address,role+role[,pool]. The roles are etcd,
    control-plane, worker and load-balancer.

    For example:

        pawl init --kubeconfig admin.conf --ssh-user ubuntu
        pawl init --context prod --ssh-user ubuntu
        pawl init -k admin.conf --ssh-user ubuntu --jump 203.0.113.7
        pawl init -k admin.conf --load-balancer lb=198.18.0.10
        pawl init -k admin.conf --inventory inventory/mycluster/inventory.ini
        pawl init --no-ssh --context prod
        pawl init --no-ssh --etcd-ca ca.crt --etcd-cert etcd.crt --etcd-key etcd.key
        pawl init --terraform envs/prod --context prod
        pawl init hosts.csv -k admin.conf -o - | less

    Parameters
    ----------
    hosts
        A file that lists the hosts, or "-" for standard input. By default, hosts are discovered.
    kubeconfig
        The cluster's kubeconfig. Defaults to $KUBECONFIG, then ~/.kube/config.
    context
        The kubeconfig context to use instead of the current one. The context is copied to
        pki/kubeconfig, so `kubectl config use-context` does not affect pawl.
    inventory
        An Ansible inventory, such as kubespray's, that supplies the default SSH user, port, key and
        jump host.
    kubespray
        The Kubespray checkout that manages the cluster. By default, pawl looks for it above the
        inventory and the current directory.
    ssh_user
        The SSH user. Defaults to the user that `ssh` would use. Any user but root needs sudo.
    ssh_key
        A private key to offer before those of the OpenSSH configuration and the SSH agent.
    ssh_port
        The SSH port of all hosts. Defaults to the port that `ssh` would use.
    sudo_password_file
        A file with the sudo password. By default, pawl reads $PAWL_SUDO_PASSWORD or prompts you.
    ssh_config
        An OpenSSH configuration file to use instead of ~/.ssh/config.
    known_hosts
        The file with the trusted SSH host keys, instead of those that `ssh` would use.
    jump
        The SSH jump host, as user@host:port.
    load_balancer
        NAME=ADDRESS of the HAProxy host in front of the API servers, if its SSH address differs
        from the API endpoint.
    no_ssh
        Do not log in to any host. pawl can then check the cluster and replace its machines, but
        cannot upgrade them in place.
    terraform
        The Terraform or OpenTofu root module that manages the cluster's machines. pawl derives the
        machine groups from its state. This implies --no-ssh.
    var_file
        With --terraform, a variables file that Terraform does not load automatically.
    etcd_endpoints
        With --no-ssh, the etcd client URLs, separated by commas. Defaults to those that the API
        servers use.
    etcd_ca
        With --no-ssh, the CA certificate of etcd. Without it, pawl does not access etcd.
    etcd_cert
        With --no-ssh, a client certificate for etcd.
    etcd_key
        With --no-ssh, the private key of that certificate.
    output
        The file to write, or "-" for standard output, in which case no certificate is saved.
    cluster
        The cluster's name. Defaults to its name in AWS tags or in the kubeconfig (`kubernetes` with
        kubeadm).
    force
        Overwrite an existing file.
    """
    files = kubeconfig_files(kubeconfig)
    source = files[0]
    if not source.exists():
        raise ConfigError(str(source), ["kubeconfig not found; pass yours with --kubeconfig FILE"])
    to_stdout = str(output) == "-"
    if not to_stdout and output.exists() and not force:
        raise ConfigError(str(output), ["already exists; pass --force to overwrite it"])
    if not output.parent.is_dir():
        raise ConfigError(str(output), [f"there is no directory {output.parent}; create it first"])
    etcd_files = {"ca": etcd_ca, "cert": etcd_cert, "key": etcd_key}
    if var_file and not terraform:
        raise ConfigError("--var-file", ["requires --terraform"])
    no_ssh = no_ssh or terraform is not None
    _check_access_options(
        no_ssh=no_ssh,
        for_ssh=(
            hosts,
            inventory,
            kubespray,
            ssh_user,
            ssh_key,
            ssh_port,
            sudo_password_file,
            ssh_config,
            jump,
            load_balancer,
        ),
        for_etcd=(etcd_endpoints, *etcd_files.values()),
    )
    if context or _requires_merge(files):
        source = _save_context(files, context, output, force=force)
    if hosts is not None:
        if _write(output, _draft_from_host_list(hosts, source, cluster)):
            print(f"wrote {output}; next: fix its TODOs, then `pawl config check`")
        return 0
    base = Path.cwd() if to_stdout else output.parent.resolve()
    if no_ssh:
        module = _terraform_settings(terraform, var_file, base) if terraform else {}
        return _write_without_ssh(source, base, output, cluster, etcd_files, etcd_endpoints, module)
    installer = _kubespray_settings(inventory, kubespray, base)
    jump_candidate = ""
    logins: Sequence[HostConfig] = ()
    if inventory is not None:
        given = login.Login(user=ssh_user, port=ssh_port or 0, jump=jump, key=str(ssh_key or ""))
        resolved_login = login.from_inventory(
            inventory, given, config=ssh_config is not None, agent="SSH_AUTH_SOCK" in os.environ
        )
        for file in resolved_login.encrypted:
            print(f"warning: {file} is encrypted; its variables are ignored.", file=sys.stderr)
        ssh_user, ssh_port, jump = (
            resolved_login.user,
            resolved_login.port,
            resolved_login.jump,
        )
        if resolved_login.key and not ssh_config:
            ssh_key = ssh_key or Path(resolved_login.key)
        jump_candidate = resolved_login.outside if not jump else ""
        logins = resolved_login.hosts
    paths = {
        "key": ssh_key,
        "known_hosts": known_hosts,
        "config": ssh_config,
        "sudo_password_file": sudo_password_file,
    }
    ssh = {"user": ssh_user, "port": ssh_port, "jump": jump}
    ssh = {name: value for name, value in ssh.items() if value}
    ssh |= {name: _config_path(path, base) for name, path in paths.items() if path}
    try:
        return _discover_and_write(
            source,
            ssh,
            base,
            output,
            cluster,
            _parse_load_balancer(load_balancer),
            installer,
            logins=logins,
            force=force,
        )
    except Unreachable as error:
        if not jump_candidate:
            raise
        raise Unreachable(
            f"{error}. The inventory uses different addresses than the cluster; try "
            f"--jump {jump_candidate} to reach the cluster's addresses"
        ) from error


def _kubespray_settings(
    inventory: Path | None, checkout: Path | None, base: Path
) -> dict[str, str]:
    """Return the `kubespray` section. Raises `ConfigError` if `checkout` is not Kubespray."""
    if checkout:
        kubespray.read(KubesprayConfig(directory=str(checkout.expanduser())))
    checkout = checkout or kubespray.find_checkout(inventory or Path.cwd(), Path.cwd())
    paths = {"inventory": inventory, "directory": checkout}
    return {name: _config_path(path, base) for name, path in paths.items() if path}


def _terraform_settings(directory: Path, var_files: Sequence[Path], base: Path) -> dict[str, Any]:
    """Return the `terraform` settings that all groups share."""
    if missing := [path for path in (directory, *var_files) if not path.expanduser().exists()]:
        raise ConfigError("pawl init", [f"{path}: does not exist" for path in missing])
    settings: dict[str, Any] = {"directory": _config_path(directory, base)}
    if (command := detect_command(directory.expanduser())) != "terraform":
        settings["command"] = [command]
    if var_files:
        settings["var_files"] = [_config_path(file, base) for file in var_files]
    return settings


def _choose(question: str, options: Sequence[str]) -> str:
    """Prompt the operator for one of the options. Return "" without a terminal or an answer."""
    while sys.stdin.isatty():
        print(f"{question} ({', '.join(options)}) ", end="", file=sys.stderr, flush=True)
        if (answer := sys.stdin.readline().strip()) in ("", *options):
            return answer
    return ""


def _check_access_options(
    *, no_ssh: bool, for_ssh: Sequence[object], for_etcd: Sequence[object]
) -> None:
    """Raise `ConfigError` if an option would be ignored."""
    if no_ssh and any(for_ssh):
        why = "cannot be combined with SSH options, --inventory, --load-balancer or a host list"
        raise ConfigError("--no-ssh", [why])
    if any(for_etcd) and not no_ssh:
        why = "the --etcd options require --no-ssh; over SSH, pawl finds etcd's settings itself"
        raise ConfigError("pawl init", [why])


def _write_without_ssh(
    kubeconfig: Path,
    base: Path,
    output: Path,
    cluster: str,
    etcd_files: Mapping[str, Path | None],
    etcd_endpoints: str,
    terraform: Mapping[str, Any],
) -> int:
    """Inspect the cluster through its API, then write pawl.yaml."""
    files = {name: _config_path(path, base) for name, path in etcd_files.items() if path}
    paths = {"api": {"kubeconfig": _config_path(kubeconfig, base)}, "etcd": files}
    urls = [url.strip().rstrip("/") for url in etcd_endpoints.split(",") if url.strip()]
    problems = [
        *(
            f"--etcd-{name}: is missing"
            for name in etcd_files
            if (files or urls) and name not in files
        ),
        *(
            f"--etcd-endpoints: `{u}` is not https://HOST:PORT"
            for u in urls
            if not access.is_etcd_url(u)
        ),
    ]
    if problems := problems or local_checks.problems_of(paths, base):
        raise ConfigError("pawl init", problems)
    absolute = {name: str(resolve_path(base, path)) for name, path in files.items()}
    etcd = msgspec.convert({**absolute, "endpoints": urls}, EtcdConfig) if files else None
    found = anyio.run(discover_without_ssh, kubeconfig, cluster, etcd)
    if terraform:
        print("reading the Terraform plan, which can take a few minutes", file=sys.stderr)
        found = anyio.run(with_terraform_groups, found, terraform, base, _choose)
    else:
        found = msgspec.structs.replace(found, notes=[*found.notes, found.group_hint])
    data = {
        name: value | paths[name] if name in paths else value
        for name, value in found.config.items()
    }
    data |= {"backup": {"directory": "backups"}} if etcd else {}
    if not _write(output, draft.render_config(data, found.notes)):
        return 0
    roles = Counter(host.roles[0] for host in found.hosts)
    counted = ", ".join(f"{number} {role}" for role, number in sorted(roles.items()))
    print(f"wrote {output}: cluster {data['cluster']} with {counted or 'no nodes'}")
    for group in (g for g in data.get("groups", ()) if "terraform" in g):
        resource, variable = group["terraform"]["resource"], group["terraform"].get("variable")
        print(f"group {group['name']}: {resource}" + (f", set by {variable}" if variable else ""))
    for note in found.notes:
        print(f"- {note}")
    load_config(output)
    print(NEXT_COMMANDS)
    return 0


def _discover_and_write(
    kubeconfig: Path,
    ssh: dict[str, Any],
    base: Path,
    output: Path,
    cluster: str,
    balancer: tuple[str, str] | None,
    kubespray: dict[str, str],
    *,
    logins: Sequence[HostConfig],
    force: bool,
) -> int:
    """Inspect the cluster, then write pawl.yaml and the etcd client certificate."""
    api = {"kubeconfig": _config_path(kubeconfig, base)}
    login = {**ssh, **_absolute(ssh, base)}
    used = {k: v for k, v in login.items() if k != "known_hosts" or Path(v).exists()}
    if problems := local_checks.problems_of({"ssh": used, "api": api}, base):
        raise ConfigError("pawl init", problems)
    ssh_settings = msgspec.convert(login, SshConfig)
    discovery = anyio.run(discover, kubeconfig, ssh_settings, cluster, balancer, logins)
    config, notes = discovery.draft.config, discovery.draft.notes
    if discovery.needs_sudo_password and not ssh_settings.sudo_password_file:
        ssh["ask_sudo_password"] = True
        notes = (*notes, "sudo needs a password; pawl reads $PAWL_SUDO_PASSWORD or prompts you")
    if discovery.forward:
        ssh["forward"] = True
        notes = (*notes, "etcd or the API is not directly reachable, so both are tunneled over SSH")
    data = {"cluster": config["cluster"], "hosts": config["hosts"], "ssh": ssh, **config}
    data |= {"api": {**config["api"], **api}, "backup": {"directory": "backups"}}
    layout = msgspec.convert(config.get("layout", {}), LayoutConfig)
    has_checkout = layout.kubelet == "binaries" and "directory" in kubespray
    if has_checkout or layout.is_kubespray(discovery.draft.kubelet_configs):
        data |= {"kubespray": kubespray} if kubespray else {}
        if unset := [f"kubespray.{n}" for n in ("inventory", "directory") if n not in kubespray]:
            notes = (
                *notes,
                f"set {' and '.join(unset)}, so that plans are checked against Kubespray",
            )
    written = draft.render_config(data, notes)
    if str(output) == "-":
        print(written, end="")
        if discovery.credentials:
            print("pawl: the etcd client certificate was not saved; pass -o FILE", file=sys.stderr)
        return 0
    for path, text in certificate_files(
        base, config.get("etcd", {}), discovery.credentials, force=force
    ).items():
        create_ignored(path.parent, CREDENTIALS)
        write_atomic(path, text.encode())
    _write(output, written)
    _print_summary(output, config, notes)
    load_config(output)
    print(NEXT_COMMANDS)
    return 0


def certificate_files(
    base: Path, etcd: Mapping[str, str], credentials: Sequence[str], *, force: bool = False
) -> dict[Path, str]:
    """Return the contents of the etcd CA, client certificate and key files, keyed by path.

    Raises:
        ConfigError: A file already exists with different contents, and `force` is not set.
    """
    names = ("ca", "cert", "key") if etcd else ()
    files = {base / etcd[name]: text for name, text in zip(names, credentials, strict=True)}
    conflicts = [
        f for f, text in files.items() if f.exists() and user_files.read_bytes(f) != text.encode()
    ]
    if conflicts and not force:
        raise ConfigError("pawl init", [f"{file}: {FOREIGN_FILE}" for file in conflicts])
    return files


def _write(output: Path, text: str) -> bool:
    """Write pawl.yaml and return True, or print it if `output` is "-"."""
    if str(output) == "-":
        print(text, end="")
        return False
    write_atomic(output, text.encode(), 0o644)
    if output.absolute() != Path("pawl.yaml").absolute():
        suggested.remember_options({"--config": str(output)})
    return True


def _print_summary(output: Path, config: dict[str, Any], notes: Sequence[str]) -> None:
    """Print a summary of the generated pawl.yaml and the assumptions behind it."""
    roles = Counter("+".join(h["roles"]) for h in config["hosts"])
    counted = ", ".join(f"{number} {role}" for role, number in roles.items())
    print(f"wrote {output}: cluster {config['cluster']} with {counted}")
    layout = config.get("layout", {})
    if layout.get("kind") == "kubeadm":
        binaries = layout.get("binaries", {})
        kubelet = "" if "kubelet" in binaries else " and a kubelet from a package"
        print(f"its components use the kubeadm layout: static pods{kubelet}")
        for component, binary in binaries.items():
            print(f"{component} is a systemd unit that starts {binary['file']}")
    else:
        print("its components run as systemd units")
    if balancer := config.get("load_balancer", {}).get("host"):
        print(f"API servers will be drained from HAProxy on {balancer} before they stop")
    if "etcd" in config:
        print(f"saved the etcd client certificate in {output.parent / 'pki'}, readable only by you")
    for note in notes:
        print(f"- {note}")


def _draft_from_host_list(hosts: Path, kubeconfig: Path, cluster: str) -> str:
    """Return a draft pawl.yaml for a list of hosts, without contacting the cluster."""
    try:
        data = (
            user_files.read_standard_input() if str(hosts) == "-" else user_files.read_bytes(hosts)
        )
    except OSError as error:
        raise ConfigError(str(hosts), [f"cannot be read: {error.strerror}"]) from error
    listed = draft.parse_hosts_csv(data, str(hosts))
    context = current_context(kubeconfig)
    name = cluster or context.cluster_name
    return draft.draft(kubeconfig.absolute(), listed, name, context.cluster.server)


def _requires_merge(files: list[Path]) -> bool:
    """Return whether the current context depends on more than the first kubeconfig file."""
    try:
        extract_context(files[:1])
    except ConfigError:
        return len(files) > 1
    return False


def _save_context(files: list[Path], context: str, output: Path, *, force: bool) -> Path:
    """Copy a kubeconfig context to a separate kubeconfig file in the pki/ directory next to
    `output`, and return that file's path."""
    if str(output) == "-":
        problem = "pawl saves a kubeconfig with this context next to pawl.yaml; pass -o FILE"
        raise ConfigError("--context" if context else "$KUBECONFIG", [problem])
    content, path = extract_context(files, context), output.parent / "pki" / "kubeconfig"
    if path.exists() and user_files.read_bytes(path) != content and not force:
        raise ConfigError("pawl init", [f"{path}: {FOREIGN_FILE}"])
    create_ignored(path.parent, CREDENTIALS)
    write_atomic(path, content)
    return path


def _config_path(path: Path, base: Path) -> str:
    """Format a path for pawl.yaml: relative to `base` or to `~` if possible, otherwise absolute."""
    full = path.expanduser().absolute()
    if full.is_relative_to(base):
        return str(full.relative_to(base))
    home = Path.home()
    return f"~/{full.relative_to(home)}" if full.is_relative_to(home) else str(full)


def _absolute(ssh: dict[str, Any], base: Path) -> dict[str, str]:
    files = ("key", "known_hosts", "config", "sudo_password_file")
    return {name: str(resolve_path(base, ssh[name])) for name in files if name in ssh}


def _parse_load_balancer(given: str) -> tuple[str, str] | None:
    """Parse the value of --load-balancer into a name and an address."""
    name, _, address = given.partition("=")
    if given and not (name and address):
        raise ConfigError("--load-balancer", [f"`{given}` is not NAME=ADDRESS"])
    return (name, address) if given else None
