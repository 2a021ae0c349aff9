"""Report the files, programs and other names that the workstation lacks, before a run needs them.

`core/preflight/checks/references.py` has the mechanism, and the rules for names in the cluster.
"""

import os
import re
import shutil
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

from pawl.app.check.inventory import load_ownership
from pawl.core.adapters.packs.load import load_pack
from pawl.core.adapters.prometheus.rulefiles import load_rules
from pawl.core.model.facts.cluster import Host
from pawl.core.model.findings import Finding
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.metrics import MetricsConfig
from pawl.core.preflight.checks.references import Rule, one_of, unmatched


def local_findings(config: Config, path: Path, hosts: Sequence[Host] = ()) -> Iterator[Finding]:
    """Yield a warning for each name in the pawl.yaml at `path`, or in its files, that matches
    nothing. Names of machines are checked only if the cluster's `hosts` are given.

    Raises:
        ConfigError: The ownership file, a rule file or a verification pack is invalid.
    """
    yield from unmatched(config, config_rules(config, path.resolve().parent))
    for file in map(Path, config.policy.packs):
        rules = pack_rules(config, file.parent, hosts)
        yield from unmatched(load_pack(file), rules, f"{file.name} ")
    owners = config.findings.owners
    yield from unmatched(load_ownership(owners), ownership_rules(config), f"{Path(owners).name} ")


def config_rules(config: Config, directory: Path) -> dict[str, Rule]:
    """Return the rules for pawl.yaml, whose commands run in `directory`."""
    return {
        "artifacts.local": _existing_path,
        "notifiers.url_file": _existing_path,
        "notifiers.ca": _existing_path,
        "notifiers.url_env": _notifier_variable,
        "metrics.expected_alerts": _expected_alert(config.metrics),
        "hooks.command": _program(directory, lambda h: h.run_on != "host" and h.command),
        "add_ons.install": _program(directory, lambda add_on: add_on.install),
        "groups.publish": _program(directory, lambda group: group.publish),
        "groups.command.retire": _program(directory, lambda group: group.retire),
        "groups.command.surge": _program(directory, lambda group: group.surge),
        "groups.terraform.stop": _program(directory, lambda group: group.stop),
    }


def pack_rules(config: Config, directory: Path, hosts: Sequence[Host]) -> dict[str, Rule]:
    """Return the rules for a verification pack in `directory`."""

    def provider(fault: str, _: object) -> str | None:
        return None if config.chaos_provider else f"`{fault}` needs `chaos_provider` in pawl.yaml."

    rules = {
        "checks.run": _program(directory, lambda check: check.run),
        "checks.k6": lambda _, check: _missing_program(check.command()[0], directory),
        "checks.chaos": provider,
    }
    if names := {host.name for host in hosts}:
        rules["checks.machine"] = one_of(names, "host", "the check {section.name} cannot run")
    return rules


def ownership_rules(config: Config) -> dict[str, Rule]:
    """Return the rules for the ownership file."""
    names = {notifier.name for notifier in config.notifiers}
    notifier = one_of(names, "notifier", "its messages cannot be sent")

    def contacts(owner: str, file: Any) -> str | None:
        return next(filter(None, (notifier(c.notifier, c) for c in file.owners[owner])), None)

    # Clusters share the file, so a pattern is reported only if no cluster could have a match.
    rules: dict[str, Rule] = {"rules.kind": _kind_pattern, "rules.namespace": _namespace_pattern}
    # Without any notifier, this cluster uses the file only to name owners.
    return rules | {"default.notifier": notifier, "owners": contacts} if names else rules


def _kind_pattern(pattern: str, _: object) -> str | None:
    if pattern[0].islower():
        return f"`{pattern}` matches no kind, because kinds are capitalized, as in `Deployment`."
    return None


def _namespace_pattern(pattern: str, _: object) -> str | None:
    if "[" not in pattern and not re.fullmatch(r"[a-z0-9*?-]+", pattern):
        return f"`{pattern}` matches no namespace. Use one lowercase name, with `*` as a wildcard."
    return None


def _existing_path(name: str, _: object) -> str | None:
    return None if os.path.exists(name) else f"{name} does not exist."


def _notifier_variable(name: str, notifier: Any) -> str | None:
    if notifier.runs and not os.environ.get(name, "").strip():
        return f"${name} is not set, so {notifier.name} is not notified about runs."
    return None


def _expected_alert(metrics: MetricsConfig | None) -> Rule:
    """Return the rule for expected alerts. Without rule files, or with a server's own rules, the
    names are unknown here."""
    if metrics is None or not metrics.rules or metrics.server_rules:
        return lambda *_: None
    names = {rule.name for rule in load_rules(metrics.rules)}
    names.update(MetricsConfig(url="").expected_alerts)
    return one_of(names, "alerting rule", "the intended alert can pause a run")


def _program(directory: Path, command_of: Callable[[Any], Any]) -> Rule:
    """Return a rule for the first word of the command that `command_of` finds in a section."""

    def rule(word: str, section: Any) -> str | None:
        command = command_of(section)
        return _missing_program(word, directory) if command and word == command[0] else None

    return rule


def _missing_program(name: str, directory: Path) -> str | None:
    if "{" in name or shutil.which(str(directory / name) if "/" in name else name):
        return None  # A placeholder has no value yet.
    problem = "is not an executable file" if "/" in name else "is not in PATH"
    return f"`{name}` {problem} on this machine, so the command would fail during the run."
