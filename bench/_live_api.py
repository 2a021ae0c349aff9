"""A real etcd and API server on loopback, filled with generated objects."""

import base64
import json
import ssl
from collections.abc import Collection, Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any

import httpx2
from _inputs import NAMESPACES, Object, stored_application, stored_node

from lab.probe import wait
from support.kube_apiserver import Api, api_server
from support.versions import OLD

FLAGS = ("--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none")
"""The API server refuses to publish a loopback address, so `LiveApi` writes its EndpointSlice."""
ETCD_PREFIXES = {"Node": "minions", "Service": "services/specs", "Ingress": "ingress"}
"""The kinds whose keys in etcd do not start with their name and an "s"."""
TRANSACTION_SIZE = 100


class LiveApi:
    """Writes objects directly to etcd, which is many times faster than creating them."""

    def __init__(self, api: Api, client: httpx2.Client) -> None:
        self.api, self._client = api, client
        names = (f"ns-{number}" for number in range(NAMESPACES))
        self._store(
            {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": n}} for n in names
        )
        labels = {"kubernetes.io/service-name": "kubernetes"}
        endpoints = {
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": {"name": "kubernetes", "namespace": "default", "labels": labels},
            "addressType": "IPv4",
            "endpoints": [{"addresses": ["127.0.0.1"], "conditions": {"ready": True}}],
            "ports": [{"name": "https", "port": api.port}],
        }
        self._store([endpoints])

    @property
    def etcd_access(self) -> tuple[str, Path, Path, Path]:
        """The URL of etcd, its CA, and a client certificate with its key."""
        ca, url = self.api.authority.ca, f"https://127.0.0.1:{self.api.etcd_port}"
        return url, ca, ca.with_name("admin.crt"), ca.with_name("admin.key")

    def fill(self, objects: int) -> None:
        """Add applications with about this many objects, and a node for every 100 objects."""
        applications, nodes = objects // 10, objects // 100
        self._store(stored_node(number, OLD) for number in range(nodes + 1))
        self._store(item for n in range(applications) for item in stored_application(n, nodes))
        # A consistent list returns when the API server's watch cache has caught up with etcd.
        for path in ("api/v1/pods", "apis/apps/v1/deployments", "apis/apps/v1/replicasets"):
            wait(path, partial(self._responds, f"{path}?labelSelector=absent"))

    def _responds(self, path: str) -> bool:
        return self._client.get(f"{self.api.url}/{path}").is_success

    def _store(self, objects: Iterable[Object]) -> None:
        puts = ({"request_put": _key_and_value(item)} for item in objects)
        while batch := list(islice(puts, TRANSACTION_SIZE)):
            response = self._client.post(f"{self.api.etcd}/v3/kv/txn", json={"success": batch})
            response.raise_for_status()

    def write_schemas(self, directory: Path, kinds: Collection[str]) -> None:
        """Write the API server's schemas of these kinds, as files that kubeconform can read."""
        definitions = self._client.get(f"{self.api.url}/openapi/v2").json()["definitions"]

        def inline(value: Any) -> Any:
            if not isinstance(value, dict):
                return value
            if "$ref" in value:
                return inline(definitions[value["$ref"].rpartition("/")[2]])
            if value.get("format") == "int-or-string":
                return {"type": ["integer", "string"]}
            return {key: inline(child) for key, child in value.items()}

        directory.mkdir()
        for definition in definitions.values():
            for name in definition.get("x-kubernetes-group-version-kind", ()):
                if name["kind"] in kinds:
                    file = directory / f"{name['kind'].lower()}-{name['version']}.json"
                    file.write_text(json.dumps(inline(definition)))


def _key_and_value(item: Object) -> dict[str, str]:
    prefix = ETCD_PREFIXES.get(item["kind"], f"{item['kind'].lower()}s")
    parts = ("/registry", prefix, item["metadata"].get("namespace"), item["metadata"]["name"])
    fields = {"key": "/".join(filter(None, parts)), "value": json.dumps(item)}
    return {name: base64.b64encode(text.encode()).decode() for name, text in fields.items()}


@contextmanager
def live_api(directory: Path) -> Iterator[LiveApi]:
    """Run the servers until the context exits. `directory` gets their data and credentials."""
    with api_server(directory, flags=FLAGS) as api:
        context = ssl.create_default_context(cafile=api.authority.ca)
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        context.load_cert_chain(directory / "admin.crt", directory / "admin.key")
        with httpx2.Client(verify=context, trust_env=False, timeout=120) as client:
            yield LiveApi(api, client)
