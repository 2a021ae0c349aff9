"""Checks with real API servers that `lint --fix` never changes the meaning of an object.

Each fixable object is sent with its old and its new apiVersion to a server that serves both, and is
read back with the new one. The results must be equal. The objects come from
fixtures/accepted_objects.yaml, with each field in turn omitted, empty, zero or set.

Old releases are conda-forge builds, which `tools/setup full` installs if micromamba is available.
"""

import functools
import json
import os
import re
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count
from pathlib import Path
from typing import Any

import httpx2
import pytest
import yaml

from pawl.core.release_data.rows import Api, minor_sort_key
from pawl.core.release_data.store import default_release_data
from support.binaries import binaries
from support.conversions import lint_conversion
from support.paths import FIXTURES
from support.versioned_apiserver import api_server

pytestmark = pytest.mark.conda

Object = dict[str, Any]
Pair = tuple[Api, Api]
"""An API and its replacement."""

OBJECTS = yaml.safe_load((FIXTURES / "accepted_objects.yaml").read_text())
GATES = "--feature-gates=AllAlpha=true,AllBeta=true"
NO_HTTP = "--insecure-port=0"
WORKLOADS = "daemonsets", "deployments", "replicasets", "networkpolicies"
OFF_SINCE_1_16 = "--runtime-config=apps/v1beta1=true,apps/v1beta2=true" + "".join(
    f",extensions/v1beta1/{resource}=true" for resource in WORKLOADS
)
SERVERS = {
    "1.37.0": (GATES,),
    "1.36.0": (GATES,),
    "1.34.3": (GATES,),
    "1.31.4": (GATES,),
    "1.29.4": (GATES,),
    "1.24.3": (GATES,),
    "1.21.2": (GATES,),
    "1.17.5": (NO_HTTP, OFF_SINCE_1_16),
}
"""The flags for each release. tools/setup lists the releases that the lab does not provide."""
NOT_SENT = {
    "node.k8s.io/v1alpha1 RuntimeClass": "each has spec.runtimeHandler, for which lint leaves it",
    "certificates.k8s.io/v1beta1 PodCertificateRequest": "only a kubelet makes one",
}
VALUES: dict[str, tuple[Any, ...]] = {
    "string": ("", "a"),
    "integer": (0, 2),
    "boolean": (False, True),
    "array": ([],),
    "object": ({},),
}
NOW = re.compile(r'(?<="timeAdded": ")[^"]+')
"""Matches timestamps that the server fills in."""
NOT_VARIED = ("apiVersion", "kind", "metadata", "status", "template", "jobTemplate")
"""Pod and Job templates have the same type in all versions."""


def pairs() -> Iterator[Pair]:
    """Yield every API pair that lint can fix."""
    for api, to in default_release_data().conversions:
        version, _, kind = api.rpartition("/")
        old = default_release_data().by_api[version, kind]
        if (
            not old.needs_manual_migration
            and old.name not in NOT_SENT
            and lint_conversion(api, to, {})
        ):
            yield old, default_release_data().by_api[to, kind]


def server_of(pair: Pair) -> str:
    """Return the newest release that serves both APIs, or "" if there is none.

    Falls back to a release that can be configured to keep serving an API that it just removed.
    """
    first = max(minor_sort_key(api.introduced or "1.0") for api in pair)
    removed = min(minor_sort_key(api.removed) for api in pair)
    if removed == minor_sort_key("1.16"):  # 1.17 can still enable these APIs with a flag.
        return "1.17.5"
    minors = {release: minor_sort_key(release.rpartition(".")[0]) for release in SERVERS}
    both = [release for release, minor in minors.items() if first <= minor < removed]
    kept = [release for release, minor in minors.items() if first <= minor == removed]
    return next(iter(both + kept), "")


@contextmanager
def served(release: str, at: Path) -> Iterator[httpx2.Client]:
    binary = Path(os.environ.get("OLD_API_SERVERS", ""), release)
    if release in ("1.36.0", "1.37.0"):
        binary = binaries("kube-apiserver", release, at / "bin") / "kube-apiserver"
    elif not binary.exists():
        pytest.skip(f"no kube-apiserver {release}: `tools/setup full` needs micromamba for it")
    etcd = binaries("etcd", "3.5.33", at / "bin") / "etcd"
    with api_server(binary, etcd, at, *SERVERS[release]) as client:
        yield client


class Server:
    """Sends objects to one API server and reads them back."""

    def __init__(self, client: httpx2.Client) -> None:
        self._client, self._numbers = client, count()
        self._resources = functools.cache(lambda version: self._get_json(f"/apis/{version}"))

    def _get_json(self, path: str) -> Any:
        return self._client.get(path).raise_for_status().json()

    @functools.cached_property
    def _types(self) -> dict[str, Object]:
        return dict(self._get_json("/openapi/v2")["definitions"])

    def _place(self, api: Api) -> str:
        resources = self._resources(api.api_version)["resources"]
        found = next(r for r in resources if r["kind"] == api.kind and "/" not in r["name"])
        within = "/namespaces/default" if found["namespaced"] else ""
        return f"/apis/{api.api_version}{within}/{found['name']}"

    def made(self, body: Object, sent: Api, read: Api) -> Object | None:
        """Create an object with the `sent` version and read it back with the `read` version.

        For a review, return its status. Return None if the server rejects the object.
        """
        full = {**body, "apiVersion": sent.api_version, "kind": sent.kind}
        if sent.what != "review":
            full["metadata"] = {"name": f"o{next(self._numbers)}", **body.get("metadata", {})}
        response = self._client.post(self._place(sent), json=full)
        if response.status_code in (400, 403, 422):
            return None
        response.raise_for_status()
        if sent.what == "review":
            status = response.json()["status"].items()  # Rules are returned in any order.
            return {k: sorted(map(str, v)) if isinstance(v, list) else v for k, v in status}
        place = f"{self._place(read)}/{full['metadata']['name']}"
        kept = json.loads(NOW.sub("", json.dumps(self._get_json(place))))
        self._client.delete(place).raise_for_status()
        kept["metadata"] = {name: kept["metadata"].get(name) for name in ("labels", "annotations")}
        return {name: value for name, value in kept.items() if name != "status"}

    def variants(self, body: Object, api: Api) -> Iterator[Object]:
        """Yield the object with one field of this version changed, for each field."""
        name = {"group": api.group, "version": api.version, "kind": api.kind}
        for schema in self._types.values():
            if name in schema.get("x-kubernetes-group-version-kind", ()):
                yield from self._variants(body, schema, deeper=2)

    def _variants(self, value: Any, schema: Object, deeper: int) -> Iterator[Any]:
        """Yield variants of the value, going `deeper` levels below the fields that it already
        has."""
        schema = self._types.get(schema.get("$ref", "").rpartition("/")[2], schema)
        if value is None:
            yield from VALUES.get(schema.get("type", "object"), ())
            yield from (0, 2) if schema.get("format") == "int-or-string" else ()
            yield from ({"a": "a"},) if "additionalProperties" in schema else ()
            if not deeper:
                return
            value, deeper = [None] if "items" in schema else {}, deeper - ("items" not in schema)
        elif value:
            yield from VALUES.get(schema.get("type", "object"), ())
        if isinstance(value, list):
            for i, item in enumerate(value):
                for other in self._variants(item, schema["items"], deeper):
                    yield [*value[:i], other, *value[i + 1 :]]
        for name, inner in schema.get("properties", {}).items():
            if name in NOT_VARIED and "$ref" in inner:
                continue
            if name in value:
                yield {k: v for k, v in value.items() if k != name}
            for other in self._variants(value.get(name), inner, deeper):
                yield {**value, name: other}


def fixed(body: Object, old: Api, new: Api) -> bool:
    finding = lint_conversion(f"{old.api_version}/{old.kind}", new.api_version, body)
    return finding is not None and finding.fixable


def objects(server: Server, old: Api, new: Api) -> list[Object]:
    first = OBJECTS.get(old.name, OBJECTS[old.kind])
    every = [first, *server.variants(first, old), *server.variants(first, new)]
    bodies = ({k: v for k, v in b.items() if k not in ("apiVersion", "kind")} for b in every)
    return list({repr(body): body for body in bodies}.values())


@pytest.mark.parametrize("release", SERVERS)
def test_fixed_objects_are_equivalent_to_the_originals(release: str, tmp_path: Path) -> None:
    changed: list[str] = []
    mine = [pair for pair in pairs() if server_of(pair) == release]
    assert mine
    with served(release, tmp_path) as client:
        server = Server(client)
        for old, new in mine:
            sent = (body for body in objects(server, old, new) if fixed(body, old, new))
            kept = [(body, was) for body in sent if (was := server.made(body, old, new))]
            assert kept, f"no {old.name} was both fixed and accepted"
            print(f"{release}: {len(kept)} of {old.name} to {new.version}")
            for body, was in kept:
                if (now := server.made(body, new, new)) != was:
                    changed.append(f"{old.name} to {new.version}: {body}\n  {was}\n  {now}")
    assert not changed, "\n".join(changed)


def test_comparison_detects_a_pdb_that_would_select_every_pod(tmp_path: Path) -> None:
    """Proves that the comparison can fail. lint once fixed this object."""
    old, new = (
        default_release_data().by_api[f"policy/{v}", "PodDisruptionBudget"]
        for v in ("v1beta1", "v1")
    )
    body = {"spec": {"minAvailable": 1, "selector": {"matchLabels": {}}}}
    with served(server_of((old, new)), tmp_path) as client:
        server = Server(client)
        assert body in objects(server, old, new)
        was, now = server.made(body, old, new), server.made(body, new, new)
    assert None not in (was, now)
    assert was != now
    assert not fixed(body, old, new)


def test_every_pair_has_a_server_or_is_compared_in_two_steps() -> None:
    """v1beta1 is compared with v1beta2, and v1beta2 with both later versions."""
    without = {(old.api_version, new.version) for old, new in pairs() if not server_of((old, new))}
    assert without == {("flowcontrol.apiserver.k8s.io/v1beta1", to) for to in ("v1beta3", "v1")}
