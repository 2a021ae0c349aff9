"""Generate docs/reference/commands.md from the CLI definitions.

`make pages` writes the file, and a test checks that it is up to date.
"""

from __future__ import annotations

import inspect
from collections.abc import Iterator

from cyclopts import App
from cyclopts.argument import Argument

from pawl.cli.application import app
from pawl.cli.command_list import COMMANDS
from pawl.cli.options import CONFIG, format_default

INTRO = """\
# Commands

Every command has `--help` with examples; this page is generated from the same text. Cluster
commands read `--config FILE` (`-c`), which defaults to `$PAWL_CONFIG`, then `./pawl.yaml`. With
`-o json` or `-o yaml`, standard output is machine-readable and messages go to standard error.
Every command accepts `-v` and `-vv` for
[verbose output](../how-to/troubleshooting.md#verbose-output).

## Exit codes

| code | meaning |
| --- | --- |
| 0 | success, no warnings |
| 1 | warnings, a failed health check, a missing approval, or a paused run |
| 2 | blockers or a refused command (nothing was changed), or an aborted run |
| 3 | some data could not be read, so the result is incomplete |
| 4 | a usage or configuration error, or a failed run |
| 75 | another pawl process is using this cluster; retry later, for example after 15 s |
| 130 | stopped safely by a signal |
| 141 | the output pipe was closed |

If several codes apply, 2 takes precedence over 3, and 3 over 1. Command-specific meanings are
described with each command below.

## Environment

| variable | meaning |
| --- | --- |
| `NO_COLOR` | if set, disables colors |
| `KUBECONFIG` | the default kubeconfig of `pawl init` and of `--context` |
| `PAWL_CONFIG` | path to pawl.yaml, if `--config` is not given |
| `PAWL_CACHE` | the cache; else `$XDG_CACHE_HOME/pawl`, else `~/.cache/pawl` |
| `PAWL_DATA` | installed release data; else `$XDG_DATA_HOME/pawl`, else `~/.local/share/pawl` |
| `PAWL_DATA_URL` | default of `pawl data update --from` |
| `PAWL_KUBERNETES_RELEASES` | a mirror with the layout of `https://dl.k8s.io`; HTTPS only |
| `PAWL_ETCD_RELEASES` | a mirror with the layout of etcd's release pages; HTTPS only |

## Shell completion

```
pawl completion bash > /etc/bash_completion.d/pawl
pawl completion zsh > ~/.zfunc/_pawl                          # a directory of $fpath
pawl completion fish > ~/.config/fish/completions/pawl.fish
```
"""

PAGES = {
    "upgrade": "run.md",
    "version": "#pawl-version",
    "help": "#pawl-help-command",
    "status": "status.md",
    "plan": "plan.md",
    "waive": "findings.md#waivers",
    "workloads": "workloads.md",
    "approve": "run.md#approvals",
    "run": "run.md",
    "pause": "run.md#stopping-and-going-on",
    "resume": "run.md#stopping-and-going-on",
    "abort": "run.md#stopping-and-going-on",
    "rollback": "safety.md#ways-back",
    "etcd": "etcd.md",
    "runs": "run.md#looking-back",
    "fleet": "fleet.md",
    "serve": "serve.md",
    "report": "report.md",
    "watch-upgrade": "report.md#the-upgrade-of-another-tool",
    "support-bundle": "troubleshooting.md#support-bundle",
    "verify": "verify.md",
    "gitops": "gitops.md",
    "probe": "report.md#the-prober",
    "versions": "versions.md",
    "changelog": "changelog.md",
    "lint": "lint.md",
    "scan": "scan.md",
    "inventory": "inventory.md",
    "watch": "watch.md",
    "knowledge": "knowledge.md",
    "init": "configuration.md",
    "config": "configuration.md",
    "terraform": "terraform.md",
    "artifact": "artifacts.md",
    "data": "release-data.md",
    "completion": "#shell-completion",
    "demo": "demo.md",
}
"""The documentation page that explains each command."""


def reference() -> str:
    """Return the text of docs/reference/commands.md."""
    parts = [INTRO]
    for group in dict.fromkeys(g for g, *_ in COMMANDS):
        parts.append(f"## {group}\n\n| command | what it is for |\n| --- | --- |")
        mine = [(name, line) for g, name, _, line in COMMANDS if g == group]
        parts[-1] += "".join(f"\n| [`{name}`]({PAGES[name]}) | {line} |" for name, line in mine)
        parts[-1] += "\n"
        for name, _ in mine:
            parts += [_section(path, command) for path, command in leaves(app[name], name)]
    return "\n".join(parts)


def leaves(command: App, path: str) -> Iterator[tuple[str, App]]:
    """Yield each executable command at or below `path`, with its full name."""
    if command.default_command is not None:
        yield path, command
    for word in command:
        if not word.startswith("-"):
            yield from leaves(command[word], f"{path} {word}")


def _section(path: str, command: App) -> str:
    arguments = command.assemble_argument_collection(parse_docstring=True)
    words = [a for a in arguments if not a.names[0].startswith("-")]
    options = [a for a in arguments if a not in words]
    usage = [f"pawl {path}", *(_word(a) for a in words)]
    usage += [f"{a.names[0]} VALUE" for a in options if a.required]
    rows = [_row(a) for a in (*words, *options) if a.parameter.help != CONFIG]
    text = f"### {' '.join(usage)}\n\n{_prose(command.help)}\n"
    if rows:
        text += "\n| | meaning | default |\n| --- | --- | --- |\n" + "\n".join(rows) + "\n"
    return text


def _prose(help_text: str) -> str:
    """Return a docstring without its parameters, with its examples as code."""
    first, _, rest = help_text.partition("\n")
    body = inspect.cleandoc(f"x\n{rest}").removeprefix("x").splitlines()
    if "Parameters" in body:
        body = body[: body.index("Parameters")]
    text = f"{first.strip()}\n\n" + "\n".join(body).strip()
    description, _, examples = text.partition("For example:\n")
    if not examples:
        return description.strip()
    shown = "\n".join(line.removeprefix("    ") for line in examples.strip("\n").splitlines())
    return f"{description.strip()}\n\n```\n{shown.strip()}\n```"


def _word(argument: Argument) -> str:
    name = argument.names[0] + ("..." if argument.is_var_positional() else "")
    return name if argument.required else f"[{name}]"


def _row(argument: Argument) -> str:
    names = ", ".join(f"`{n}`" for n in argument.names)
    said = " ".join((argument.parameter.help or "").split())
    if choices := argument.get_choices():
        said = f"{said} One of {', '.join(choices)}.".strip()
    default = "required" if argument.required else _default(argument)
    return f"| {names} | {said.replace('|', '&#124;')} | {default} |"


def _default(argument: Argument) -> str:
    value = argument.field_info.default
    return "" if value is argument.field_info.empty else format_default(value) or ""
