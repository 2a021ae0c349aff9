"""No CRD that pawl applies deletes a stored field. A real API server decides what is pruned."""

import random
from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing
from itertools import combinations, product
from typing import Any

import anyio
import pytest
import yaml

from pawl.core.adapters.charts.cluster import CRDS, apply_crds, describe_pruning, protect_data
from pawl.core.adapters.kube import KubeClient
from pawl.core.formats.pruning import EMBEDDED, PRESERVE, keeps_everything, pruned_fields
from pawl.core.model.errors import StepFailed
from support.helm_charts import crd
from support.kube_apiserver import Api, api_server, read_crd
from support.third_party import go_module_directory

pytestmark = pytest.mark.anyio
Json = dict[str, Any]
GATEWAY_API = ("v1.1.0", "v1.2.1", "v1.3.0", "v1.4.1", "v1.5.1")
GATEWAY_CRDS = tuple(
    product(("standard", "experimental"), ("gateways", "httproutes", "grpcroutes"))
)


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Api]:
    with api_server(tmp_path_factory.mktemp("api")) as server:
        yield server


@pytest.fixture
async def client(api: Api) -> AsyncIterator[KubeClient]:
    async with aclosing(KubeClient(api.kubeconfig, "", 300)) as found:
        yield found


@pytest.fixture(scope="module")
def gateway_api() -> dict[tuple[str, str, str], Json]:
    """Return the CRDs by release, channel and resource."""
    found = {}
    for release, (channel, plural) in product(GATEWAY_API, GATEWAY_CRDS):
        directory = go_module_directory("sigs.k8s.io/gateway-api", release, "config/crd")
        definition = read_crd(directory / channel / f"gateway.networking.k8s.io_{plural}.yaml")
        definition["spec"]["scope"] = "Cluster"
        for version in definition["spec"]["versions"]:
            version.pop("subresources", None)  # A request can then set the status too.
            version["schema"] = {"openAPIV3Schema": structure(version["schema"]["openAPIV3Schema"])}
        found[release, channel, plural] = definition
    return found


def structure(schema: Json) -> Json:
    """Remove validation and defaults from a schema, so that an object can set each field."""
    kept = {key: schema[key] for key in ("type", PRESERVE, EMBEDDED) if key in schema}
    kept |= {k: structure(schema[k]) for k in ("items", "additionalProperties") if k in schema}
    if "properties" in schema:
        kept["properties"] = {name: structure(s) for name, s in schema["properties"].items()}
    return kept


def example(schema: Json) -> Any:
    """Return a value that has each field of a schema, and an unknown one wherever that is kept."""
    if schema.get("type") == "array":
        return [example(schema["items"])]
    if schema.get("type") != "object":
        return {"integer": 0, "boolean": False}.get(schema["type"], "text")
    value = {name: example(child) for name, child in schema.get("properties", {}).items()}
    if others := schema.get("additionalProperties"):
        value["key"] = example(others)
    if schema.get(EMBEDDED):
        value |= {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}}
    return value | ({"unknown": "text"} if schema.get(PRESERVE) else {})


def missing(sent: Any, returned: Any, path: str = "") -> Iterator[str]:
    if isinstance(sent, list):
        for pair in zip(sent, returned, strict=True):
            yield from missing(*pair, f"{path}[]")
    for key in sent if isinstance(sent, dict) else ():
        name = f"{path}.{key}".lstrip(".")
        yield from missing(sent[key], returned[key], name) if key in returned else [name]


def in_group(definition: Json, group: str) -> Json:
    name = f"{definition['spec']['names']['plural']}.{group}"
    return definition | {"metadata": {"name": name}, "spec": definition["spec"] | {"group": group}}


def schema_of(definition: Json) -> Any:
    (version,) = (each for each in definition["spec"]["versions"] if each["name"] == "v1")
    return version["schema"]["openAPIV3Schema"]


def with_schema(kind: str, properties: Json) -> Json:
    definition = crd(kind)
    schema_of(definition)["properties"] = properties
    return definition


async def create(
    client: KubeClient, definition: Json, fields: Json, *, dry_run: bool = False
) -> Any:
    """Create the object "shop", and its CRD if necessary. Return the object as it is stored."""
    spec = definition["spec"]
    path = f"/apis/{spec['group']}/v1/{spec['names']['plural']}"
    if not await client.find(f"{CRDS}/{definition['metadata']['name']}", dict):
        await client.done("POST", CRDS, definition)
    with anyio.fail_after(300):
        while not await client.find(path, dict, 429):
            await anyio.sleep(0.1)
    header = {"apiVersion": f"{spec['group']}/v1", "kind": spec["names"]["kind"]}
    body = fields | header | {"metadata": {"name": "trial" if dry_run else "shop"}}
    return await client.send("POST", path, body, dict, dry_run=dry_run)


async def test_no_gateway_api_downgrade_loses_a_stored_field(
    client: KubeClient, gateway_api: dict[tuple[str, str, str], Json]
) -> None:
    installed, objects, refused = {}, {}, 0
    for number, (key, definition) in enumerate(gateway_api.items()):
        installed[key] = in_group(definition, f"gateway{number}.example.com")
        objects[key] = example(schema_of(definition))
        await client.done("POST", CRDS, installed[key])
    for key, definition in installed.items():
        await create(client, definition, objects[key])
    for (older, newer), rest in product(combinations(GATEWAY_API, 2), GATEWAY_CRDS):
        live, old, stored = installed[newer, *rest], installed[older, *rest], objects[newer, *rest]
        lost = set(missing(stored, await create(client, old, stored, dry_run=True)))
        assert pruned_fields(stored, schema_of(live), schema_of(old)) == lost
        bundled = in_group(old, live["spec"]["group"])
        if not lost:
            assert await describe_pruning(client, live, bundled) is None
            continue
        with pytest.raises(StepFailed, match=r"from 1 object \(shop\)") as error:
            await apply_crds(client, "ingress/chart", [bundled])
        assert min(lost) in str(error.value)
        refused += 1
    assert refused == 52


def random_schema(rng: random.Random, shape: str) -> Json:
    """Return a schema of nested objects ("o") and arrays ("a") with random pruning rules."""
    if not shape:
        return {"type": "string"}
    preserved = {PRESERVE: True} if rng.random() < 0.25 else {}
    if shape[0] == "a":
        return {"type": "array", "items": random_schema(rng, shape[1:]), **preserved}
    if rng.random() < 0.25 and not preserved and not shape[1:]:
        return {"type": "object", "additionalProperties": {"type": "string"}}
    properties = {name: random_schema(rng, shape[1:]) for name in "bc" if rng.random() < 0.8}
    return {"type": "object", "properties": properties, **preserved}


async def test_prediction_matches_the_api_server_for_random_schemas(client: KubeClient) -> None:
    rng = random.Random(1)
    shapes = ["o", "oo", "ao", "oao", "aao", "ooo"] * 40
    old, new = ({f"f{n}": random_schema(rng, s) for n, s in enumerate(shapes)} for _ in "ab")
    pod = {"type": "object", "properties": {"spec": {"type": "string"}}}
    old |= {"pod": pod | {EMBEDDED: True}, "template": pod | {EMBEDDED: True}}
    new |= {"pod": pod | {EMBEDDED: True}, "template": pod}
    before, after = with_schema("Before", old), with_schema("After", new)
    stored = example(schema_of(before))
    assert not set(missing(stored, await create(client, before, stored)))
    lost = set(missing(stored, await create(client, after, stored)))
    assert pruned_fields(stored, schema_of(before), schema_of(after)) == lost
    unread = {name for name in old if keeps_everything(old[name], new[name])}
    affected = {field.partition(".")[0].rstrip("[]") for field in lost}
    assert min(len(unread), len(affected)) > 20
    assert not unread & affected


@pytest.mark.parametrize(
    ("kind", "versions", "fields"),
    [
        ("Older", "v1 v1alpha1", "host"),
        ("Newer", "v1", "host deadline"),
        ("Moved", "v2", "host"),
    ],
)
async def test_crd_is_applied_only_once_no_object_has_the_removed_field(
    client: KubeClient, kind: str, versions: str, fields: str
) -> None:
    live, new = crd(kind, "v1", "host timeout"), crd(kind, versions, fields)
    if versions == "v2":  # Only the new storage version lacks the field.
        new["spec"]["versions"].append(live["spec"]["versions"][0] | {"storage": False})
    await create(client, live, {"host": "a", "timeout": "30s"})
    with pytest.raises(StepFailed, match=r"would delete timeout from 1 object \(shop\)"):
        await apply_crds(client, "ingress/chart", [new])
    with pytest.raises(StepFailed, match="would delete timeout"):
        await protect_data(client, "ingress", "", yaml.dump(new))
    path = f"{CRDS}/{live['metadata']['name']}"
    assert (await client.get(path, Json))["metadata"]["generation"] == 1

    item = f"/apis/example.com/v1/{kind.lower()}s/shop"
    await client.done("PATCH", item, {"timeout": None}, patch=True)
    await apply_crds(client, "ingress/chart", [new])
    assert (await client.get(path, Json))["metadata"]["generation"] == 2


async def test_field_that_has_only_its_default_does_not_keep_a_crd(client: KubeClient) -> None:
    live = with_schema("Default", {"mode": {"type": "string", "default": "fast"}})
    assert (await create(client, live, {}))["mode"] == "fast"
    assert await describe_pruning(client, live, crd("Default")) is None
    await client.done("PATCH", "/apis/example.com/v1/defaults/shop", {"mode": ""}, patch=True)
    assert await describe_pruning(client, live, crd("Default")) == "mode from 1 object (shop)"
