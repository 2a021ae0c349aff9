"""Generate docs/reference/commands.md from the CLI definitions.

`make pages` writes the file, and a test checks that it is up to date.
"""

import inspect
from collections import defaultdict
from collections.abc import Iterator

from cyclopts import App
from cyclopts.argument import Argument

from pawl.cli.application import app
from pawl.cli.command_list import COMMANDS
from pawl.cli.options import CONFIG, format_default

INTRO = """\
# Commands

This page is generated from the text of `--help`, which has more examples. Cluster
commands read `--config FILE` (`-c`), which defaults to `$PAWL_CONFIG`, then `./pawl.yaml`. With
`-o json` or `-o yaml`, standard output is machine-readable and messages go to standard error.
Every command accepts `-v` and `-vv` for
[verbose output](../how-to/troubleshooting.md).

## Exit codes

| Code | Meaning |
| --- | --- |
| 0 | The command succeeded without warnings. |
| 1 | There are warnings, a health check failed, an approval is missing, or the run is paused. |
| 2 | The command found blockers or was refused, possibly after a repair, or the run was aborted. |
| 3 | Some data could not be read, so the result is incomplete. |
| 4 | The command line or the configuration is invalid, or the run failed. |
| 75 | Another pawl process is using this cluster. Retry later, for example after 15 seconds. |
| 130 | The command was stopped safely by a signal. |
| 141 | The output pipe was closed. |

If several exit codes apply, code 2 takes precedence over 3, and code 3 over 1.

## Environment

| Variable | Meaning |
| --- | --- |
| `NO_COLOR` | Disables colored output. |
| `KUBECONFIG` | The default kubeconfig for `pawl init` and for `--context`. |
| `PAWL_CONFIG` | The path to pawl.yaml, if you do not pass `--config`. |
| `PAWL_CACHE` | The cache directory. Defaults to `$XDG_CACHE_HOME/pawl` or `~/.cache/pawl`. |
| `PAWL_SUDO_PASSWORD` | The password for `sudo` on the hosts, if they require one. |
| `PAWL_CHANGELOGS` | A directory or an HTTPS mirror with the `CHANGELOG-1.N.md` files. |
| `PAWL_KUBECTL` | The kubectl whose version is checked for a plan. If empty, none is checked. |
| `PAWL_KUBERNETES_RELEASES` | An HTTPS mirror with the layout of `https://dl.k8s.io`. |
| `PAWL_ETCD_RELEASES` | An HTTPS mirror with the layout of etcd's release downloads. |
| `PAWL_CONTAINERD_RELEASES` | An HTTPS mirror with the layout of containerd's release downloads. |

pawl sets these variables for [hooks](../how-to/node-maintenance.md#define-hooks): `PAWL_CLUSTER`,
`PAWL_RUN`, `PAWL_HOOK`, `PAWL_OPERATION`, `PAWL_NODE`, `PAWL_NODE_RETURNS`, `PAWL_HOST`,
`PAWL_ADDRESS`, `PAWL_POOL`, `PAWL_FROM_VERSION` and `PAWL_TO_VERSION`.
"""

PAGES = {
    "demo": "../tutorials/simulated-upgrade.md",
    "init": "../how-to/connect.md",
    "status": "../how-to/status.md",
    "upgrade": "../tutorials/first-upgrade.md",
    "maintain": "../how-to/node-maintenance.md",
    "plan": "../explanation/planning.md",
    "approve": "../how-to/run.md",
    "run": "../how-to/run.md",
    "rollback": "../how-to/rollback.md",
    "runs": "../how-to/run.md",
    "report": "report.md",
    "serve": "../how-to/web-ui.md",
    "lint": "../how-to/lint.md",
    "check": "../how-to/scan.md",
    "gitops": "../how-to/gitops.md",
    "verify": "../how-to/metric-checks.md",
    "etcd": "../how-to/restore-etcd.md",
    "config": "configuration.md",
    "artifact": "artifacts.md",
}
"""The documentation page that explains each command."""


def reference() -> str:
    """Return the text of docs/reference/commands.md."""
    parts = [INTRO]
    described: dict[str, str] = {}
    for group in dict.fromkeys(g for g, *_ in COMMANDS):
        names = [name for g, name, _, _ in COMMANDS if g == group]
        guides = ", ".join(f"[`{name}`]({PAGES[name]})" for name in names)
        parts.append(f"## {group}\n\nGuides: {guides}\n")
        for name in names:
            parts += [_section(path, leaf, described) for path, leaf in leaves(app[name], name)]
    return "\n".join(parts)


def leaves(command: App, path: str) -> Iterator[tuple[str, App]]:
    """Yield each executable command at or below `path`, with its full name."""
    if command.default_command is not None:
        yield path, command
    for word in command:
        if not word.startswith("-"):
            yield from leaves(command[word], f"{path} {word}")


def _section(path: str, command: App, described: dict[str, str]) -> str:
    """Return a command's section. `described` maps each option's text to the first command that has
    it, so that later commands only refer to that one. This function updates it."""
    arguments = [a for a in command.assemble_argument_collection(parse_docstring=True) if a.show]
    words = [a for a in arguments if not a.names[0].startswith("-")]
    options = [a for a in arguments if a not in words]
    usage = [f"pawl {path}", *(_word(a) for a in words)]
    usage += [f"{a.names[0]} VALUE" for a in options if a.required]
    items, shared = [], defaultdict(list)
    for argument in (a for a in (*words, *options) if a.parameter.help != CONFIG):
        item = _item(argument)
        is_shareable = argument in options and "--output" not in argument.names
        first = described.setdefault(item, path) if is_shareable else path
        if first == path:
            items.append(item)
        else:
            shared[first].append(f"`{argument.names[0]}`")
    items += [f"- {', '.join(names)}: As in `pawl {first}`." for first, names in shared.items()]
    text = f"### {' '.join(usage)}\n\n{_prose(command.help)}\n"
    return text + "\n" + "\n".join(items) + "\n" if items else text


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
    first, *others = (line.removeprefix("    ") for line in examples.strip("\n").splitlines())
    # An example without a comment only repeats an option.
    shown = "\n".join([first, *(line for line in others if "#" in line)])
    return f"{description.strip()}\n\n```shell\n{shown.strip()}\n```"


def _word(argument: Argument) -> str:
    name = argument.names[0] + ("..." if argument.is_var_positional() else "")
    return name if argument.required else f"[{name}]"


def _item(argument: Argument) -> str:
    names = ", ".join(f"`{n}`" for n in argument.names)
    description = " ".join((argument.parameter.help or "").split())
    default = _default(argument)
    if choices := argument.get_choices():
        values = ", ".join(f"{c} (default)" if c == default else c for c in choices)
        description = values if "--output" in argument.names else f"{description} One of {values}."
    elif default:
        description += f" Default: {default}."
    return f"- {names}: {description.strip()}"


def _default(argument: Argument) -> str:
    value = argument.field_info.default
    return "" if value is argument.field_info.empty else format_default(value) or ""
