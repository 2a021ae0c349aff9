"""Finds the component settings and add-ons that need the version that a rollback removes."""

from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress

from pawl.check.inventory import assemble, compat
from pawl.check.inventory.constraint import Constraint
from pawl.check.inventory.facts import InventoryFacts
from pawl.check.ownership import Ownership
from pawl.check.rollback.versions import is_newer, runtime_config
from pawl.core.model.findings import Code, Finding, Location, Subject, finding
from pawl.core.model.version import Version
from pawl.core.release_data import add_on_matrix
from pawl.core.rules import removed

_NFTABLES_GATE = "NFTablesProxyMode"


def new_settings(component: removed.ComponentUpgrade) -> Iterator[tuple[str, Location]]:
    """Yield the name and location of each setting that the component's target version lacks."""
    for name, added, where in _settings(component):
        if added and all(is_newer(minor, component.target) for minor in added):
            yield name, where


def _settings(component: removed.ComponentUpgrade) -> Iterator[tuple[str, list[str], Location]]:
    """Yield each setting with the versions that introduced its rows of the release data."""
    data, name = component.tables, component.component
    for flag in component.use.of(name):
        where = component.location(flag.path, flag.line)
        if row := data.by_flag.get((name, flag.name)):
            yield f"--{flag.name}", [row.added], where
        for entry in runtime_config([flag.flag]):
            added = [api.introduced for api in data.apis if api.api_version == _version(entry)]
            yield f"--runtime-config={entry}", added, where
    for use in removed.gates(component.use, name):
        if gate := data.by_gate.get(use.name):
            yield f"the feature gate {use.name}", [s.minor for s in gate.stages], use.where
    if name == "kube-proxy" and (mode := component.use.proxy_mode()) and mode.value == "nftables":
        gate = data.by_gate[_NFTABLES_GATE]
        is_set = any(g.on and g.name == _NFTABLES_GATE for g in removed.gates(component.use, name))
        added = [stage.minor for stage in gate.stages if stage.default or is_set]
        yield "the nftables mode", added, component.location(mode.path, mode.line)
    for plugin, _, where in removed.configured_plugins(component):
        if name == "kube-apiserver":
            added = [each.added for each in data.plugins if each.plugin == plugin]
            yield f"the admission plugin {plugin}", added, where
    for document in component.documents:
        for api_version, kind, line in document.objects():
            # The API server accepts its configuration kinds in two groups.
            key = api_version.rpartition("/")[2], kind
            added = [each.added for each in data.configurations if (each.version, each.kind) == key]
            yield f"{api_version} {kind}", added, component.location(document.path, line)


def _version(entry: str) -> str:
    return "/".join(entry.split("/")[:2])


def add_on_findings(
    facts: InventoryFacts,
    addons: Sequence[add_on_matrix.Addon],
    new: Version,
    old: Version,
    reverted: Collection[str],
) -> Iterator[Finding]:
    """Report the add-ons and Helm charts that need Kubernetes `new`.

    An add-on that is only untested with `old` is a warning. `reverted` has the workloads
    ("namespace/Kind/name") that the rollback plan itself reverts.
    """
    remedy = f"Install a release that supports Kubernetes {old.minor_line} before the rollback."
    by_name = {addon.name: addon for addon in addons}
    for client in assemble.clients(facts, Ownership(), addons, ()):
        if client.addon and client.workload not in reverted:
            now, then = (
                compat.evaluate_hops(by_name[client.addon], client.version, (minor, minor))[0]
                for minor in (str(new.minor_line), str(old.minor_line))
            )
            if now.verdict == "supported" != then.verdict:
                message = f"runs {client.addon} {client.version}: {then.why.partition(';')[0]}."
                yield finding(
                    Code.ADD_ON_NEEDS_NEW,
                    client.about,
                    message,
                    remedy,
                    warn=then.verdict == "untested",
                )
    skipped = {w.release for w in facts.workloads if f"{w.namespace}/{w.kind}/{w.name}" in reverted}
    for release in (r for r in facts.releases if r.key not in skipped):
        with suppress(ValueError):  # Helm cannot install a chart with an invalid constraint.
            constraint = Constraint(release.kube_version)
            if constraint.admits(new) and not constraint.admits(old):
                message = f"has a chart that requires kubeVersion {release.kube_version!r}."
                yield finding(
                    Code.ADD_ON_NEEDS_NEW, Subject.of("Helm release", release.key), message, remedy
                )
