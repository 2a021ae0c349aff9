"""Generates docs/reference/configuration.md from the settings structs.

A struct's docstring describes its section, and the docstring below a field describes that setting.
A test compares the committed page with this output, so every new setting is documented.
"""

import ast
import inspect
import re
import textwrap
from typing import Any, get_args, get_type_hints

import msgspec

from pawl.core.adapters.config import structure
from pawl.core.model.durations import format_duration_setting
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.section import NODE_COUNT_FORMAT, NodeCount

INTRO = """\
# Configuration

`pawl.yaml` describes how to reach a cluster and how to upgrade it. `pawl init` generates the file
[from the live cluster](../how-to/connect.md), and `pawl config check` reports all errors in it at
once. For validation in your editor, run `pawl config schema > pawl.schema.json` and add this
comment to pawl.yaml: `# yaml-language-server: $schema=pawl.schema.json`.

pawl uses the file given with `--config`, then `$PAWL_CONFIG`, then `./pawl.yaml`. Local paths are
relative to the file, and `~` is your home directory. The file never contains secrets. pawl.yaml
contains only the paths of secret files, which must be readable only by their owner. Sizes are in
bytes.

Write durations with the units `ms`, `s`, `m`, `h` and `d`, such as `500ms`, `90s` or `1h30m`. A
number without a unit means seconds. [Input files](input-files.md) describes quoting, empty sections
and encodings.

```yaml
cluster: shop
hosts:
  - {name: etcd-1, address: 198.18.0.21, roles: [etcd]}
  - {name: cp-1, address: 198.18.0.51, roles: [control-plane]}
  - {name: worker-1, address: 198.18.0.101, roles: [worker], pool: web}
  - {name: lb, address: 198.18.0.10, roles: [load-balancer]}
ssh: {key: ssh/id_ed25519, known_hosts: ssh/known_hosts}
etcd: {ca: pki/etcd-ca.crt, cert: pki/etcd-client.crt, key: pki/etcd-client.key}
api: {endpoint: "https://198.18.0.10:6443", kubeconfig: admin.kubeconfig}
load_balancer: {host: lb}
backup: {directory: backups}
```

## What pawl expects of a cluster

- **Every host** that is upgraded in place runs Linux with systemd and is reachable over SSH.
  `ssh.user` is root, or can run any command with `sudo` without a terminal, with or without a
  password. The login shell is bash, dash, zsh or another `sh`-compatible shell, and its startup
  files print nothing in non-interactive sessions. `pawl config check --hosts` verifies these
  requirements.
- **etcd, API servers, controllers and kubelets** are installed by
  [kubeadm](../explanation/kubeadm.md) or [Kubespray](../how-to/kubespray.md), or run as
  [systemd units](../how-to/systemd-units.md).
- **kube-proxy** has the same requirements if it runs directly on the hosts. kubeadm upgrades its
  own kube-proxy DaemonSet. pawl does not upgrade any other kube-proxy DaemonSet.
- **etcd members** serve clients over TLS, and you have a client certificate.

```text
# /etc/sudoers.d/pawl. sudo logs each change as a separate command. Frequent reads go through
# one long-running `/bin/sh`, so only the start of that shell is logged.
# sudo-rs (Ubuntu since 25.10) supports only the first line and does not need the second.
ops ALL=(root) NOPASSWD: ALL
Defaults:ops !requiretty
```
"""
_PAGE_PATH = re.compile(r"docs/([\w/-]+\.md)")
"""Matches the path of a documentation page, which the reference turns into a link."""


def reference() -> str:
    """Return the text of docs/reference/configuration.md."""
    parts: list[str] = []
    _section(Config, "", parts, set())
    return "\n".join([INTRO, _PAGE_PATH.sub(r"[\g<0>](../\1)", "\n".join(parts))]).rstrip() + "\n"


def _section(
    struct: type[msgspec.Struct], path: str, parts: list[str], seen: set[type[msgspec.Struct]]
) -> None:
    if struct in seen:
        return
    seen.add(struct)
    parts.append(f"## `{path}`\n" if path else "## Top-level settings\n")
    parts.append(textwrap.dedent(inspect.getdoc(struct) or "").strip() + "\n")
    hints = get_type_hints(struct, include_extras=True)
    meanings = _field_docstrings(struct)
    rows, links = [], []
    inner: list[tuple[str, type[msgspec.Struct]]] = []
    for info in msgspec.structs.fields(struct):
        hint = hints[info.name]
        item = structure.item_of(hint)
        named = structure.named_of(hint)
        meaning = meanings.get(info.name, "")
        section = named or structure.section_of(item if item is not None else hint)
        if section:
            key_path = f"{path}.{info.encode_name}" if path else info.encode_name
            inner.append((f"{key_path}.NAME" if named else key_path, section))
        if section and not meaning:  # The section's own heading describes it.
            anchor = inner[-1][0].replace(".", "").lower()
            note = " (required)" if info.required else " (list)" if item is not None else ""
            links.append(f"[`{info.encode_name}`](#{anchor}){note}")
        else:
            default = _default(info, hint)
            rows.append(f"| `{info.encode_name}` | {_value(hint)} | {default} | {meaning} |")
    if rows:
        parts += [
            "| Setting | Type | Default | Description |\n| --- | --- | --- | --- |",
            *rows,
            "",
        ]
    if links:
        parts.append(f"Sections: {', '.join(links)}\n")
    for name, section in inner:
        _section(section, name, parts, seen)


def _value(hint: Any) -> str:
    if hint in (NodeCount, NodeCount | None):
        return NODE_COUNT_FORMAT
    if structure.is_optional(hint):
        hint = next(a for a in get_args(hint) if a is not type(None))
    bare = get_args(hint)[0] if hasattr(hint, "__metadata__") else hint
    item = structure.item_of(bare)
    if item is not None:
        return f"list of {_value(item)}".replace("section", "sections")
    if structure.section_of(hint):
        return "section"
    if structure.named_of(hint):
        return "sections by name"
    if choices := structure.choices_of(bare):
        return " or ".join(f"`{c}`" for c in choices)
    if structure.is_duration(hint):
        return f"duration {structure.limits_of(hint)}".removesuffix(" ≥ 0s")
    words = {str: "string", int: "integer", float: "number", bool: "boolean"}
    return " ".join([words.get(bare, "mapping"), structure.limits_of(hint)]).strip()


def _default(info: msgspec.structs.FieldInfo, hint: Any) -> str:
    if info.required:
        return "required"
    if info.default is msgspec.NODEFAULT or info.default in (None, "", ()):
        return ""
    if structure.is_duration(hint):
        return f"`{format_duration_setting(info.default)}`"
    encoded = msgspec.json.encode(info.default).decode()
    return f"`{encoded}`"


def _field_docstrings(struct: type[msgspec.Struct]) -> dict[str, str]:
    """Return the docstring of each field of a struct, parsed from its source code."""
    (body,) = ast.parse(textwrap.dedent(inspect.getsource(struct))).body
    assert isinstance(body, ast.ClassDef)
    base = struct.__bases__[0]
    found = _field_docstrings(base) if getattr(base, "__struct_fields__", ()) else {}
    for field, after in zip(body.body, body.body[1:], strict=False):
        if (
            isinstance(field, ast.AnnAssign)
            and isinstance(field.target, ast.Name)
            and isinstance(after, ast.Expr)
            and isinstance(after.value, ast.Constant)
            and isinstance(after.value.value, str)
        ):
            found[field.target.id] = " ".join(after.value.value.split())
    return found
