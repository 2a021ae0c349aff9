"""Validates the values in pawl.yaml: names, roles, referenced files and endpoints.

The checks run on the raw mapping, so that their errors are reported together with structural
errors. Malformed sections are skipped, because the `structure` module reports them.
"""

import contextlib
import ipaddress
import posixpath
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import msgspec

from pawl.core.adapters.config.structure import convert, local_paths, spelling_hint
from pawl.core.model.endpoints import is_host, is_ip
from pawl.core.model.facts.add_ons import CLOUD_CONTROLLER_UNIT, name_of
from pawl.core.model.settings.add_ons import VERSION, AddOnConfig
from pawl.core.model.settings.artifacts import SOURCES
from pawl.core.model.settings.config import CLUSTER_NAME, Config
from pawl.core.model.settings.groups import GroupConfig
from pawl.core.model.settings.layout import COMPONENTS
from pawl.core.model.settings.schedule import Freeze, Window
from pawl.core.model.version import Minor, Version, minor_of, parse_reported_version
from pawl.core.scheduling import windows

_PRIVATE = tuple(
    ipaddress.ip_network(n)
    for n in ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "198.18.0.0/15")
)
"""Private networks (RFC 1918) and the benchmarking range that test clusters use (RFC 2544)."""
_WORKLOAD = re.compile(r"[a-z0-9-]+/(DaemonSet|Deployment|StatefulSet|Pod)/[a-z0-9][a-z0-9.-]*")
REMOTE_PATH = re.compile(r"[^/]*:")
"""Matches URLs, and the paths of scp, NFS and rclone, such as `nas:/backups`."""


def resolve_path(base: Path, given: str) -> Path:
    """Return a configured path as an absolute path, expanding "~" and resolving against `base`."""
    try:
        return Path(base, Path(given).expanduser())
    except RuntimeError as error:
        raise ValueError(
            f"the path `{given}` refers to an unknown user's home directory"
        ) from error


def problems_of(data: Mapping[str, Any], base: Path) -> list[str]:
    """Return an error message for each invalid value in a pawl.yaml document."""
    hosts = [h for h in as_list(data.get("hosts")) if isinstance(h, Mapping)]
    return [
        *_cluster_problems(data.get("cluster")),
        *_store_problems(data.get("store")),
        *_host_problems(hosts),
        *_path_problems(data, base),
        *_ssh_problems(section(data, "ssh"), hosts),
        *_api_problems(section(data, "api")),
        *_load_balancer_problems(data, hosts),
        *_layout_problems(section(data, "layout")),
        *_add_on_problems(as_list(data.get("add_ons"))),
        *_hook_problems(as_list(data.get("hooks"))),
        *_artifact_source_problems(as_list(section(data, "artifacts").get("sources"))),
        *_package_source_problems(section(data, "artifacts")),
        *_group_problems(as_list(data.get("groups"))),
        *_terraform_problems("gitops", section(data, "gitops")),
        *_schedule_problems(section(data, "policy")),
        *_notifier_problems(as_list(data.get("notifiers"))),
        *_web_ui_problems(section(data, "web_ui")),
        *_metrics_problems(section(data, "metrics")),
    ]


def section(data: Mapping[str, Any], name: str) -> Mapping[str, Any]:
    value = data.get(name)
    return value if isinstance(value, Mapping) else {}


def as_list(value: object) -> list[Any]:
    return list(value) if isinstance(value, list | tuple) else []


def _store_problems(url: object) -> Iterator[str]:
    if not isinstance(url, str) or not url:
        return
    parts = urlsplit(url)
    if parts.scheme not in ("postgresql", "postgres"):
        yield f"store: `{url}` is not a PostgreSQL URL; expected postgresql://pawl@db.example/pawl"
    elif parts.password or "password=" in parts.query:
        yield (
            "store: contains a password, but pawl.yaml must not contain secrets; move it to "
            "~/.pgpass, or to a file that you specify with ?passfile=/etc/pawl/pgpass"
        )


def _cluster_problems(name: object) -> Iterator[str]:
    if isinstance(name, str) and not CLUSTER_NAME.fullmatch(name):
        yield (
            f"cluster: `{name}` cannot be used in file names; use up to 63 letters, digits, "
            "`.`, `_` and `-`, starting with a letter or digit"
        )


def _host_problems(hosts: list[Mapping[str, Any]]) -> Iterator[str]:
    for key, fix in (
        ("name", "give each host its own name"),
        ("address", "two hosts cannot share an address; correct one"),
    ):
        counts = Counter(str(h[key]) for h in hosts if h.get(key))
        for value, count in counts.items():
            if count > 1:
                indexes = [i for i, h in enumerate(hosts) if str(h.get(key)) == value]
                where = " and ".join(f"hosts[{i}]" for i in indexes)
                yield f"{where}: have the same {key} `{value}`; {fix}"
    nodes = Counter(str(h.get("node") or h.get("name")) for h in hosts if h.get("name"))
    for value, count in nodes.items():
        if count > 1 and any(h.get("node") == value for h in hosts):
            yield f"hosts: {count} hosts have the node name `{value}`; each needs its own `node`"
    for index, host in enumerate(hosts):
        if host.get("roles") == []:
            yield f"hosts[{index}].roles: is empty; pawl never changes a host that has no role"


def _path_problems(data: Mapping[str, Any], base: Path) -> Iterator[str]:
    for location, given, kind in local_paths(data, Config):
        if REMOTE_PATH.match(given):
            # A URL can contain a password, so the message does not repeat it.
            yield (
                f"{location}: is a URL or a remote path, but pawl uses only local paths here; "
                "use a local or mounted path. If its name contains `:`, start it with `./`"
            )
        elif _has_variable(given, base):
            yield f"{location}: pawl does not expand variables; write the path, or use `~`"
        elif kind == "file" and not (path := resolve_path(base, given)).is_file():
            yield f"{location}: no file at {path}; correct the path"


def _has_variable(given: str, base: Path) -> bool:
    """Return whether a `$` in a path is meant as a variable, and not as a part of a name."""
    if "$" not in given or given.startswith("./"):
        return False
    return given.startswith("$") or not resolve_path(base, given).exists()


def _ssh_problems(ssh: Mapping[str, Any], hosts: list[Mapping[str, Any]]) -> Iterator[str]:
    users = {"ssh.user": ssh.get("user")}
    for index, host in enumerate(hosts):
        users[f"hosts[{index}].ssh_user"] = host.get("ssh_user")
        if (alias := host.get("ssh_host")) and not is_host(str(alias)):
            yield f"hosts[{index}].ssh_host: `{alias}` is not an alias, host name or IP address"
    for location, user in users.items():
        if user and not re.fullmatch(r"\w[\w.@+\\-]*", str(user)):
            yield f"{location}: `{user}` is not a valid user name"
    jump = ssh.get("jump")
    if isinstance(jump, str) and jump and not (is_endpoint(jump) or is_endpoint(f"{jump}:22")):
        yield f"ssh.jump: `{jump}` is not a valid host; expected USER@HOST:PORT"


def _api_problems(api: Mapping[str, Any]) -> Iterator[str]:
    endpoint = api.get("endpoint")
    if not isinstance(endpoint, str):
        return
    try:
        url = urlsplit(endpoint)
        host, port = url.hostname, url.port
    except ValueError as error:
        yield f"api.endpoint: `{endpoint}` is not a URL ({error}); expected https://HOST:6443"
        return
    if url.scheme != "https":
        yield (
            f"api.endpoint: `{endpoint}` is not https; pawl requires TLS for the API, "
            f"use https://{host or 'HOST'}:{port or 6443}"
        )
    elif not host:
        yield f"api.endpoint: `{endpoint}` has no host; expected https://HOST:6443"


def _load_balancer_problems(
    data: Mapping[str, Any], hosts: list[Mapping[str, Any]]
) -> Iterator[str]:
    names = [str(h.get("name")) for h in hosts]
    if (direct := section(data, "api").get("host")) and direct not in names:
        yield f"api.host: no host is named `{direct}`; {spelling_hint(str(direct), names)}"
    balancer = section(data, "load_balancer")
    name = balancer.get("host", "")
    if not isinstance(name, str) or (not name and not balancer):
        return
    kind = balancer.get("kind", "haproxy")
    if kind in ("aws-nlb", "aws-elb") and not balancer.get("name"):
        what = "the target group's ARN" if kind == "aws-nlb" else "the Classic Load Balancer's name"
        yield f"load_balancer.name: is missing; set it to {what}"
    if kind != "haproxy":
        if name:
            yield f"load_balancer.host: is not used with kind `{kind}`; remove `host`"
        has_virtual_ip = kind == "virtual-ip" or (kind == "health" and balancer.get("address"))
        if has_virtual_ip and not is_ip(str(balancer.get("address"))):
            yield "load_balancer.address: set it to the virtual IP address of the control plane"
        return
    if not name:
        yield "load_balancer.host: set it to the name of the HAProxy host in `hosts`"
        return
    if name not in names:
        yield f"load_balancer.host: no host is named `{name}`; {spelling_hint(name, names)}"


def _layout_problems(layout: Mapping[str, Any]) -> Iterator[str]:
    unit = layout.get("unit")
    if isinstance(unit, str) and "{component}" not in unit:
        yield (
            f"layout.unit: `{unit}` is the same for all components; "
            "include the placeholder `{component}`"
        )
    epoch = layout.get("epoch_file")
    if isinstance(epoch, str) and "{cluster}" not in epoch:
        yield (
            f"layout.epoch_file: `{epoch}` is the same for all clusters; include the placeholder "
            "`{cluster}`"
        )
    for key in ("root", "epoch_file"):
        given = layout.get(key)
        if isinstance(given, str) and not given.startswith("/"):
            yield f"layout.{key}: `{given}` is a path on the hosts and must start with /"
    for name, binary in section(layout, "binaries").items():
        yield from _binary_problems(f"layout.binaries.{name}", str(name), binary)


def _binary_problems(where: str, name: str, binary: object) -> Iterator[str]:
    if name not in COMPONENTS:
        yield f"{where}: unknown component; {spelling_hint(name, COMPONENTS)}"
    if not isinstance(binary, Mapping):
        return
    file = binary.get("file")
    if isinstance(file, str) and not file.startswith("/"):
        yield f"{where}.file: `{file}` is a path on the hosts and must start with /"
    if isinstance(file, str) and posixpath.basename(file) != name:
        yield f"{where}.file: `{file}` is a different binary; the path must end in /{name}"


def _package_source_problems(artifacts: Mapping[str, Any]) -> Iterator[str]:
    if isinstance(location := artifacts.get("packages"), str):
        yield from _repository_problems("artifacts.packages", location)
    if isinstance(location := artifacts.get("containerd_packages"), str) and location:
        yield from _repository_problems("artifacts.containerd_packages", location)


def _repository_problems(setting: str, location: str) -> Iterator[str]:
    try:
        url = urlsplit(location)
        host = url.hostname or ""
    except ValueError as error:
        yield f"{setting}: `{location}` is not a URL ({error}); expected https://HOST/PATH"
        return
    if not location:
        yield f"{setting}: is empty; specify a repository or a directory, or remove it"
    elif is_url(location) and (url.scheme not in ("http", "https") or not host):
        yield f"{setting}: `{location}` is not a URL; expected https://HOST/PATH"
    elif url.username or url.password:
        yield f"{setting}: contains a password; use a repository without authentication"
    elif url.scheme == "http" and not is_private(host):
        yield (
            f"{setting}: `{location}` is not https, and plain HTTP is allowed only for "
            "loopback and private IP addresses; use https or a local directory"
        )


def _notifier_problems(notifiers: Iterable[Any]) -> Iterator[str]:
    named = [n for n in notifiers if isinstance(n, Mapping)]
    counts = Counter(str(n.get("name")) for n in named if n.get("name"))
    for name, count in counts.items():
        if count > 1:
            yield f"notifiers: {count} are named `{name}`; give each its own name"
        if " " in name:
            yield f"notifiers: the name `{name}` contains a space; remove it"
    for index, notifier in enumerate(named):
        if notifier.get("kind") == "email" and notifier.get("runs") and not notifier.get("to"):
            yield f"notifiers[{index}].to: is missing; email about runs needs a recipient"


def is_endpoint(text: str) -> bool:
    try:
        parts = urlsplit(f"//{text}")
        return bool(parts.hostname) and parts.port is not None
    except ValueError:
        return False


def _artifact_source_problems(sources: list[Any]) -> Iterator[str]:
    for index, source in enumerate(sources):
        if isinstance(source, str) and source not in SOURCES and ":" not in source:
            yield (
                f"artifacts.sources[{index}]: invalid value `{source}`; expected one of "
                f"{', '.join(SOURCES)} or module:Class"
            )


def _group_problems(groups: list[Any]) -> Iterator[str]:
    earlier: list[GroupConfig] = []
    for index, each in enumerate(groups):
        with contextlib.suppress(msgspec.ValidationError):
            group, at = convert(each, GroupConfig), f"groups[{index}]"
            if not CLUSTER_NAME.fullmatch(group.name):
                yield f"{at}.name: is invalid; use up to 63 letters, digits, `.`, `_` and `-`"
            if any(group.name == other.name for other in earlier):
                yield f"{at}.name: `{group.name}` is used twice; give each group its own name"
            if bool(group.asg or group.terraform) == bool(group.command):
                yield f"{at}: set `asg`, `terraform`, both of them, or only `command`"
            elif _machines_of(group) in map(_machines_of, earlier):
                yield f"{at}.{group.driver}: another group has the same machines; remove one"
            earlier.append(group)
            yield from _terraform_problems(at, each)
            yield from _group_command_problems(at, group)
            yield from _publisher_problems(at, group)


def _machines_of(group: GroupConfig) -> object:
    terraform = group.terraform
    return group.asg or group.command or (terraform and (terraform.root, terraform.resource))


def _publisher_problems(at: str, group: GroupConfig) -> Iterator[str]:
    for name in (name for name in group.publishers if name != "publish"):
        others = [other for other in group.publishers if other != name]
        if group.terraform:
            others.append("terraform")
        if others:
            yield f"{at}.{name}: `{others[0]}` also updates the template; remove one of them"
        if not group.asg:
            yield f"{at}.{name}: needs an Auto Scaling group; set `asg`"
    if stack := group.cloudformation:
        at = f"{at}.cloudformation"
        if not (stack.parameter.isascii() and stack.parameter.isalnum()):
            yield f"{at}.parameter: is invalid; use the name of a stack parameter, such as Version"
        if VERSION not in stack.value:
            yield f'{at}.value: does not contain "{VERSION}"; use a format such as v{VERSION}'


def _group_command_problems(at: str, group: GroupConfig) -> Iterator[str]:
    required = [("publish", group.publish, VERSION)] if group.publish else []
    if group.terraform and VERSION not in group.terraform.value:
        yield f'{at}.terraform.value: does not contain "{VERSION}"; use a format such as v{VERSION}'
    if commands := group.command:
        if not commands.list:
            yield f"{at}.command.list: is empty; set it to a command that prints the machines"
        required.append(("command.retire", commands.retire, "{id}"))
        if commands.surge:
            required.append(("command.surge", commands.surge, "{size}"))
            required.append(("command.retire", commands.retire, "{shrink}"))
    for setting, command, placeholder in required:
        if not any(placeholder in word for word in command):
            yield f'{at}.{setting}: does not contain "{placeholder}"; add it to the arguments'


def _terraform_problems(at: str, parent: Mapping[str, Any]) -> Iterator[str]:
    terraform = section(parent, "terraform")
    if terraform.get("command") == []:
        yield f"{at}.terraform.command: is empty; use [terraform] or [tofu]"
    if terraform.get("directory") == "":
        yield f"{at}.terraform.directory: is empty; set it to the root module's directory"


def _add_on_problems(add_ons: list[Any]) -> Iterator[str]:
    names: set[str] = set()
    for index, each in enumerate(add_ons):
        with contextlib.suppress(msgspec.ValidationError):
            add_on, at = convert(each, AddOnConfig), f"add_ons[{index}]"
            if (name := name_of(add_on.workload)) in names:
                yield f"{at}.workload: `{name}` is listed twice; remove one entry"
            names.add(name)
            if add_on.version and parse_reported_version(add_on.version) != add_on.target_version:
                yield f"{at}.version: `{add_on.version}` is not a release version, such as 1.18.3"
            if add_on.release or add_on.chart:
                yield from _helm_problems(at, add_on)
                continue
            if (
                not _WORKLOAD.fullmatch(add_on.workload)
                and add_on.workload != CLOUD_CONTROLLER_UNIT
            ):
                yield (
                    f"{at}.workload: `{add_on.workload}` is not NAMESPACE/KIND/NAME of a "
                    "DaemonSet, "
                    "Deployment, StatefulSet or static Pod, such as kube-system/DaemonSet/cilium"
                )
            if bool(add_on.version) == bool(add_on.versions):
                yield f"{at}: set either `version` or `versions`"
            elif add_on.versions:
                yield from _add_on_version_problems(f"{at}.versions", add_on.versions)
            if not any(VERSION in word for word in add_on.install):
                yield (
                    f"{at}.install: does not contain {VERSION}, so pawl could not roll back to the "
                    f'old version; replace the version in the command with "{VERSION}"'
                )
            if not add_on.dry_run:
                yield f"{at}.dry_run: is empty; list the arguments that make the command a dry run"


def _helm_problems(at: str, add_on: AddOnConfig) -> Iterator[str]:
    if not re.fullmatch(r"[a-z0-9][a-z0-9-]*/[a-z0-9][a-z0-9.-]*", add_on.release):
        yield f"{at}.release: `{add_on.release}` is not NAMESPACE/NAME, such as kube-system/cilium"
    if not re.fullmatch(r"(oci://[\w.:/-]+|\w[\w.-]*)/[\w.-]+", add_on.chart):
        yield f"{at}.chart: must be REPOSITORY/NAME, such as cilium/cilium, or an oci:// URL"
    default = AddOnConfig(release=add_on.release)
    for key in ("workload", "versions", "install", "dry_run", "when"):
        if getattr(add_on, key) != getattr(default, key):
            yield f"{at}.{key}: does not apply to a Helm release; remove it"


def _add_on_version_problems(at: str, versions: Mapping[str, str]) -> Iterator[str]:
    valid = {}
    for minor, version in versions.items():
        if not minor_of(minor) or str(minor_of(minor)) != minor:
            yield f'{at}: `{minor}` is not a Kubernetes minor version, such as "1.33"'
        elif parse_reported_version(version) != version.removeprefix("v"):
            yield f"{at}: `{version}` is not a release version, such as 1.18.3"
        else:
            valid[Minor.parse(minor)] = Version.parse(version)
    if [valid[minor] for minor in sorted(valid)] != sorted(valid.values()):
        yield f"{at}: a later Kubernetes version has an older add-on version; correct the entry"


def _hook_problems(hooks: list[Any]) -> Iterator[str]:
    names = [hook.get("name") if isinstance(hook, Mapping) else None for hook in hooks]
    for index, name in enumerate(names):
        if name and name in names[:index]:
            yield f"hooks[{index}].name: `{name}` is used twice; give each hook its own name"


def _schedule_problems(data: Mapping[str, Any]) -> Iterator[str]:
    """Yield the errors in the maintenance windows and change freezes of the `policy` section."""
    for index, each in enumerate(as_list(data.get("window"))):
        with contextlib.suppress(msgspec.ValidationError):
            window = convert(each, Window)
            yield from (f"policy.window[{index}].{m}" for m in windows.window_errors(window))
    for index, each in enumerate(as_list(data.get("freeze"))):
        with contextlib.suppress(msgspec.ValidationError):
            freeze = convert(each, Freeze)
            yield from (f"policy.freeze[{index}].{m}" for m in windows.freeze_errors(freeze))


def _metrics_problems(metrics: Mapping[str, Any]) -> Iterator[str]:
    secret = next((key for key in ("token_file", "password_file") if metrics.get(key)), "")
    for key in ("url", "alertmanager"):
        given = metrics.get(key)
        if not isinstance(given, str) or not given:
            continue
        try:
            url = urlsplit(given)
            _ = url.port
        except ValueError as error:
            yield f"metrics.{key}: `{given}` is not a URL ({error}); expected https://HOST:PORT"
            continue
        if url.scheme not in ("http", "https") or not url.hostname:
            yield f"metrics.{key}: `{given}` is not a URL; expected https://HOST:PORT"
        elif url.username or url.password:
            yield f"metrics.{key}: contains a password; use `user` and `password_file` instead"
        elif secret and url.scheme != "https" and not is_loopback(url.hostname):
            yield (
                f"metrics.{key}: `{given}` is not https, so the {secret.removesuffix('_file')} "
                f"would be sent unencrypted; use https, or remove `{secret}`"
            )
    if bool(metrics.get("cert")) != bool(metrics.get("key")):
        yield "metrics.cert: a client certificate needs both `cert` and `key`"
    if bool(metrics.get("user")) != bool(metrics.get("password_file")):
        yield "metrics.user: basic authentication needs both `user` and `password_file`"
    elif metrics.get("user") and metrics.get("token_file"):
        yield "metrics.user: use either a password or a token (`token_file`), not both"


def is_url(location: str) -> bool:
    """Return whether a location is a URL rather than a local directory."""
    return "://" in location


def is_private(host: str) -> bool:
    """Return whether a URL's host is localhost, a loopback address or a private IP address."""
    try:
        return is_loopback(host) or any(ipaddress.ip_address(host) in n for n in _PRIVATE)
    except ValueError:
        return False


def is_loopback(host: str) -> bool:
    """Return whether a URL's host is localhost or a loopback address."""
    try:
        return host == "localhost" or ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False


def _web_ui_problems(web_ui: Mapping[str, Any]) -> Iterator[str]:
    """Yield the errors in the web UI settings (the `web_ui` section)."""
    listen, url = web_ui.get("listen"), web_ui.get("url")
    if isinstance(listen, str) and not is_endpoint(listen):
        yield f"web_ui.listen: `{listen}` is not an address and port, such as 127.0.0.1:8484"
    if isinstance(url, str) and url and not url.startswith(("https://", "http://")):
        yield f"web_ui.url: `{url}` is not a URL, such as https://pawl.example.com"
    elif isinstance(url, str) and "/" in url.partition("://")[2].strip("/"):
        yield f"web_ui.url: `{url}` has a path; the web UI needs its own host name"
    for key in ("trusted_proxies", "scrapers"):
        for index, each in enumerate(as_list(web_ui.get(key))):
            try:
                ipaddress.ip_network(str(each))
            except ValueError:
                yield (
                    f"web_ui.{key}[{index}]: `{each}` is not an IP address or network, such as "
                    "10.0.0.5 or 10.0.0.0/28"
                )
    if not as_list(web_ui.get("trusted_proxies")) and (
        web_ui.get("approve") or web_ui.get("operate")
    ):
        yield (
            "web_ui.trusted_proxies: is missing; without it, users cannot sign in to approve plans "
            "or operate runs"
        )
    if web_ui.get("require_second_approver") and not web_ui.get("user_header"):
        yield (
            "web_ui.user_header: is missing; `require_second_approver` requires the header that "
            "carries user names as `pawl plan` records them, because X-Forwarded-User often "
            "contains an ID"
        )
