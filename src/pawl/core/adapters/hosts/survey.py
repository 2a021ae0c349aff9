"""Discover the components on a host for `pawl init`, without changing anything."""

from __future__ import annotations

import base64
import re
from collections import defaultdict
from importlib import resources

import msgspec

from pawl.core.adapters.hosts.connection import Connections
from pawl.core.adapters.hosts.etcd_settings import EtcdSettingsReader
from pawl.core.adapters.hosts.responses import parsing_output_of
from pawl.core.adapters.hosts.runtimes.manifest import Manifest
from pawl.core.model.errors import StepFailed, Unreachable
from pawl.core.model.facts.flags import normalize
from pawl.core.model.facts.survey import SurveyedComponent, SurveyedHost

SCRIPT = resources.files("pawl.core.adapters.hosts").joinpath("survey.sh").read_text()
_START = re.compile(r"^ExecStart=\{[^;\n]*; argv\[\]=(.*?) ; ", re.MULTILINE)


async def survey(
    connections: Connections, host: str, seconds: float, proc: str = "/proc"
) -> SurveyedHost:
    """Return the components that run on a host. Raises `Unreachable`."""
    argv = ["/bin/sh", "-s", "--", proc]
    result = await connections.run(host, argv, timeout=seconds, stdin=SCRIPT)
    if not result.out.rstrip().endswith("\nend"):
        raise Unreachable(
            f"discovering the components on {host} failed: {result.error_line[-300:]}"
        )
    seen, reader = parse(host, result.out), EtcdSettingsReader(connections, seconds)

    async def with_settings(instance: SurveyedComponent) -> SurveyedComponent:
        if instance.component != "etcd":
            return instance
        if instance.unit:
            settings = await reader.of_unit(host, instance.unit)
        else:
            settings = await reader.of_pod(host, f"{seen.manifests}/etcd.yaml")
        return msgspec.structs.replace(instance, settings=settings)

    components = tuple([await with_settings(running) for running in seen.components])
    return msgspec.structs.replace(seen, components=components)


def parse(host: str, out: str) -> SurveyedHost:
    """Parse the output of the script survey.sh, which discovers the components on a host. Raise
    `Unreachable` if it is malformed."""
    with parsing_output_of(host):
        return _parse_lines(out)


def _parse_lines(out: str) -> SurveyedHost:
    single: dict[str, str] = {}
    addresses: list[str] = []
    components: dict[str, dict[str, SurveyedComponent]] = defaultdict(dict)  # by component and unit
    balancer, file = "", ""
    read_only: set[str] = set()
    for line in out.split("\n"):
        match line.split("\t"):
            case ["address", address]:
                addresses.append(address)
            case ["binary", component, unit, words, encoded_properties]:
                properties = _text(encoded_properties)
                start = _START.search(properties)
                components[component].setdefault(
                    unit,
                    SurveyedComponent(
                        component=component,
                        unit=unit,
                        start=tuple(start[1].split()) if start else (),
                        flags=normalize(_text(words).splitlines()[1:]),
                    ),
                )
            case ["pod", component, manifest]:
                flags = _flags(_text(manifest), component)
                components[component] = {"": SurveyedComponent(component=component, flags=flags)}
            case ["read-only", component]:
                read_only.add(component)
            case ["haproxy", path, text]:
                file, balancer = path, _text(text)
            case [key, value]:
                single[key] = value
    return SurveyedHost(
        name=single.get("hostname", ""),
        addresses=tuple(addresses),
        manifests=single.get("manifests", "").rstrip("/"),
        api_server_url=single.get("api-server-url", ""),
        vip_service=single.get("vip-service", ""),
        components=tuple(
            msgspec.structs.replace(p, read_only=p.component in read_only)
            for units in components.values()
            for p in units.values()
        ),
        balancer=balancer,
        balancer_file=file,
        socat="socat" in single,
        rpm="rpm" in single,
        unpackaged="unpackaged" in single,
    )


def _text(data: str) -> str:
    return base64.b64decode(data).decode("utf-8", "replace")


def _flags(manifest: str, component: str) -> tuple[str, ...]:
    try:
        return Manifest(manifest, component).flags
    except StepFailed:
        return ()
