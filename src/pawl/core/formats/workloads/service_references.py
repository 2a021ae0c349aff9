"""Finds references to Services in environment variables, arguments and ConfigMap values.

Only the pod template is searched. The runtime environment of a container lists every Service in its
namespace, so it would make every workload depend on all others.

There are three kinds of reference, from strong to weak:

- address: a qualified name, a URL, a Service's host and port, its cluster IP, or
  `$(NAME_SERVICE_HOST)`.
- host: the short name under a key that suggests an address.
- word: the short name under any other key, where it could also be the name of a driver.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator

from pawl.core.model.kube.facts import Service, ServiceReference

MAX_VALUE_LENGTH = 1 << 20
"""The maximum number of characters of one configuration value that are searched for references to
Services. A ConfigMap holds at most 1 MiB."""
_LABEL = r"[a-z0-9](?:[-a-z0-9]*[a-z0-9])?"
_HOST = re.compile(rf"(?<![\w.-])({_LABEL}(?:\.{_LABEL})*)(?::(\d{{1,5}}))?(?![\w.-])")
_LINK = re.compile(r"\$[({]([A-Z][A-Z0-9_]*)_SERVICE_(?:HOST|PORT)")
_ADDRESS_KEY = re.compile(
    r"HOST|ADDR|URL|URI|SERVER|ENDPOINT|SERVICE|BROKER|UPSTREAM|DSN|BACKEND|TARGET|NODES", re.I
)
_ORDINAL = re.compile(r"-\d+$")


class ServiceIndex:
    """The cluster's Services, indexed by name, environment variable prefix and cluster IP."""

    def __init__(self, services: Iterable[Service]) -> None:
        self._by_name: dict[tuple[str, str], Service] = {}
        self._by_env_prefix: dict[tuple[str, str], Service] = {}
        self._by_ip: dict[str, Service] = {}
        self.in_namespace: dict[str, list[Service]] = defaultdict(list)
        for service in services:
            self._by_name[service.namespace, service.name] = service
            link = service.name.upper().replace("-", "_")
            self._by_env_prefix[service.namespace, link] = service
            self.in_namespace[service.namespace].append(service)
            for ip in service.ips:
                self._by_ip[ip] = service

    def get(self, namespace: str, name: str) -> Service | None:
        return self._by_name.get((namespace, name))

    def named(
        self, text: str, namespace: str, key: str = "", *, loose: bool = False
    ) -> Iterator[ServiceReference]:
        """Yield one reference for each Kubernetes Service that `text` mentions, choosing the most
        reliable match.

        Args:
            text: The value to search.
            namespace: The namespace in which short names are resolved.
            key: The name of the environment variable or ConfigMap key that holds the value.
            loose: Whether a short name anywhere in the text counts as a host, as in an init
                container's `nc -z redis 6379`.
        """
        best: dict[str, ServiceReference] = {}
        order = ("address", "host", "word")
        for found in self._all_references(text[:MAX_VALUE_LENGTH], namespace, key, loose):
            before = best.get(found.service)
            if before is None or order.index(found.how) < order.index(before.how):
                best[found.service] = found
        yield from best.values()

    def _all_references(
        self, text: str, namespace: str, key: str, loose: bool
    ) -> Iterator[ServiceReference]:
        for link in _LINK.finditer(text):
            service = self._by_env_prefix.get((namespace, link[1]))
            if service is not None:
                yield ServiceReference(service=service.key, how="address", text=f"{link[0]})")
        stripped = text.strip()
        for found in _HOST.finditer(text):
            host, port = found[1], found[2]
            if "." in host:
                service = self._by_ip.get(host) or self._resolve_qualified(host, namespace)
                if service is not None:
                    yield ServiceReference(service=service.key, how="address", text=found[0])
                continue
            service = self._by_name.get((namespace, host))
            if service is None:
                continue
            before = text[max(0, found.start() - 3) : found.start()]
            known = port is not None and int(port) in service.ports
            if known or before.endswith("://") or before.endswith("@"):
                yield ServiceReference(service=service.key, how="address", text=found[0])
            elif port is not None or loose:
                yield ServiceReference(service=service.key, how="host", text=found[0])
            elif stripped == host:
                how = "host" if _ADDRESS_KEY.search(key) else "word"
                yield ServiceReference(service=service.key, how=how, text=host)  # type: ignore[arg-type]

    def _resolve_qualified(self, host: str, namespace: str) -> Service | None:
        """Resolve a DNS name to a Service. The name is "name.ns" or "name.ns.svc...", optionally
        prefixed with a StatefulSet pod's name.

        "pod.name" is resolved in `namespace`.
        """
        parts = host.split(".")
        for skip in (0, 1):
            rest = parts[skip:]
            if skip and not _ORDINAL.search(parts[0]):
                break
            if len(rest) == 2 or (len(rest) > 2 and rest[2] == "svc"):
                service = self._by_name.get((rest[1], rest[0]))
                if service is not None:
                    return service
            if skip and len(rest) == 1:
                return self._by_name.get((namespace, rest[0]))
        return None
