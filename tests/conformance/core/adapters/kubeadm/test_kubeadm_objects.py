"""The operator's changes to kubeadm's objects, with the real kubeadm and a real API server."""

import json
import os
import shutil
from collections.abc import AsyncIterator, Iterator
from copy import deepcopy
from pathlib import Path
from typing import Any

import msgspec
import pytest

from pawl.core.adapters.kube.client import KubeRefused
from pawl.core.adapters.kubeadm.commands import CONFIG_MAPS
from pawl.core.formats.diffs import comparable, object_diff
from pawl.core.formats.kubeadm_objects import KUBEADM_CONFIG, announced, main_container
from pawl.core.model.actions import SetAddOnImages, SyncKubeadmConfig
from pawl.core.model.changes import ObjectUpdate
from pawl.core.model.errors import ChangedOutside, StepFailed, Temporary, Unreachable
from pawl.core.model.facts.add_ons import KUBE_PROXY
from pawl.core.rules.coredns import WORKLOAD as COREDNS
from support.kube_apiserver import Api, api_server
from support.kubeadm_node import HOST, Json, Node, kubeadm_node, path_of, upgrade_steps
from support.sampling import full
from support.sshd import SSHD
from support.versions import NEW, OLD, PREBUILT

pytestmark = [
    pytest.mark.skipif(not Path(SSHD).exists(), reason="needs sshd"),
    pytest.mark.skipif(os.geteuid() != 0, reason="sshd needs root to log in"),
    pytest.mark.anyio,
]
Field = tuple[str | int, ...]
SWEEP_PARTS = 40
ZONES = {"name": "zones", "configMap": {"name": "zones"}}
RULE = {"apiGroups": ["example.com"], "resources": ["zones"], "verbs": ["list"]}


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Api]:
    with api_server(tmp_path_factory.mktemp("kube")) as created:
        yield created


@pytest.fixture
async def node(api: Api, tmp_path: Path) -> AsyncIterator[Node]:
    async with kubeadm_node(api, tmp_path) as created:
        yield created


async def snapshot(node: Node) -> dict[str, Json]:
    return {subject: comparable(found) for subject, found in (await node.objects()).items()}


async def customize(node: Node) -> None:
    """Make the changes that `kubeadm upgrade` deletes (kubernetes/kubeadm#3033)."""
    for subject, found in (await node.objects()).items():
        found["metadata"].setdefault("labels", {})["team"] = "platform"
        if subject in (COREDNS, KUBE_PROXY):
            pod = found["spec"]["template"]["spec"]
            pod["volumes"].append(ZONES)
            pod["imagePullSecrets"] = [{"name": "mirror"}]
            container = main_container(found)
            container["volumeMounts"].append({"name": "zones", "mountPath": "/etc/zones"})
            container.setdefault("env", []).append({"name": "API_TOKEN", "value": "s3cr3t"})
            container["image"] = "mirror.example/" + container["image"].rpartition("/")[2]
            pod["containers"].append({"name": "exporter", "image": "exporter:1"})
        elif "rules" in found:
            found["rules"].append(RULE)
        elif "subjects" in found:
            found["subjects"].append({"kind": "User", "name": "auditor"})
        elif subject.endswith("ConfigMap/coredns"):
            found["data"]["Corefile"] += "corp.example:53 {\n    file /etc/zones/corp\n}\n"
        elif "data" in found:
            found["data"]["owner"] = "platform"
        await node.client.send("PUT", path_of(subject), found, Json)


async def upgrade_as_announced(node: Node, *versions: str) -> dict[str, tuple[str, ...]]:
    """Upgrade, check that exactly the announced changes happen, and return the conflicts."""
    updates = await node.preview(versions[-1], *upgrade_steps(*versions))
    for version in versions:
        before = await snapshot(node)
        await node.upgrade(version)
        after = await snapshot(node)
        diffs = {name: object_diff(before.get(name), after.get(name)) for name in before | after}
        planned = {c.subject: c.diff for u in updates if u.version == version for c in announced(u)}
        assert {name: diff for name, diff in diffs.items() if diff} == planned
    return {name: fields for update in updates for name, fields in update.conflicts.items()}


async def rollback_updates(node: Node, version: str, saved: dict[str, Json]) -> list[ObjectUpdate]:
    actions: list[Any] = [SyncKubeadmConfig(target=version)]
    for workload in (KUBE_PROXY, COREDNS):
        container = main_container(saved[workload])
        images = ((container["name"], container["image"]),)
        actions.append(SetAddOnImages(workload=workload, images=images))
    plan = msgspec.structs.replace(node.plan(version, *actions), kind="rollback")
    return await node.kubeadm.preview(plan, plan.steps, [HOST])


async def roll_back(node: Node, version: str, saved: dict[str, Json]) -> None:
    for update in await rollback_updates(node, version, saved):
        await node.kubeadm.write(update)


async def test_stock_cluster_gets_the_objects_of_the_new_kubeadm(node: Node) -> None:
    await node.init(NEW)
    expected = await snapshot(node)
    expected[KUBE_PROXY]["spec"]["minReadySeconds"] = 10
    await node.init(OLD)
    await node.upgrade(NEW)
    del expected["kube-public/ConfigMap/cluster-info"]  # Only `kubeadm init` writes it.
    assert expected.items() <= (await snapshot(node)).items()


async def test_customizations_survive_an_upgrade_and_its_rollback(node: Node) -> None:
    await node.init(OLD)
    await node.stage(NEW)
    await customize(node)
    await node.patch(KUBE_PROXY, {"spec": {"minReadySeconds": 30}})
    before, generation = await snapshot(node), (await node.get(COREDNS))["metadata"]["generation"]

    assert await upgrade_as_announced(node, NEW) == {}

    after = await snapshot(node)
    assert all(after[name]["metadata"]["labels"]["team"] == "platform" for name in before)
    assert all(RULE in after[name]["rules"] for name in before if "rules" in before[name])
    assert main_container(after[KUBE_PROXY])["image"] == f"mirror.example/kube-proxy:v{NEW}"
    for workload in (COREDNS, KUBE_PROXY):
        old, new = (side[workload]["spec"]["template"]["spec"] for side in (before, after))
        assert new["volumes"] == old["volumes"]
        assert new["imagePullSecrets"] == [{"name": "mirror"}]
        assert new["containers"][0]["env"] == old["containers"][0]["env"]
        assert new["containers"][1] == old["containers"][1]
    # A single write, so no pod can have started from another template.
    assert (await node.get(COREDNS))["metadata"]["generation"] == generation + 1

    await node.patch(COREDNS, {"spec": {"replicas": 5}})
    await roll_back(node, OLD, before)
    before[COREDNS]["spec"]["replicas"] = 5
    assert before.items() <= (await snapshot(node)).items()


@pytest.mark.conda
async def test_rollback_after_two_hops_returns_to_the_requested_minor_version(node: Node) -> None:
    await node.init("1.30.3")
    await customize(node)
    for version in ("1.31.4", "1.33.4"):
        await node.stage(version)
    *_, planned = await node.preview("1.33.4", *upgrade_steps("1.31.4", "1.33.4"))
    states = {}
    for old, new in (("1.30.3", "1.31.4"), ("1.31.4", "1.33.4")):
        await node.patch(KUBE_PROXY, {"spec": {"minReadySeconds": 10}})
        states[old] = await snapshot(node)
        if new == "1.33.4":  # conda-forge has no kubeadm 1.32, and kubeadm refuses to skip it.
            for update in await node.preview(new, upgrade_steps(new)[1]):
                part: Any = update.part
                await node.kubeadm.upgrade(HOST, part, node.staged[new], 1, update)
        else:
            await node.upgrade(new)
    assert planned.after.items() <= (await snapshot(node)).items()
    for version in ("1.31.4", "1.30.3"):
        await roll_back(node, version, states[version])
        assert await snapshot(node) == states[version]


async def test_rollback_without_saved_objects_changes_only_the_images(node: Node) -> None:
    await node.init(NEW)
    before = await snapshot(node)
    old = deepcopy(before)
    main_container(old[KUBE_PROXY])["image"] = f"registry.k8s.io/kube-proxy:v{OLD}"
    await roll_back(node, OLD, old)
    after = await snapshot(node)
    assert f"v{OLD}" in after.pop(KUBEADM_CONFIG)["data"]["ClusterConfiguration"]
    assert after.items() <= old.items()


@pytest.mark.conda
async def test_conflict_names_the_field_unless_a_patch_decides_it(node: Node) -> None:
    await node.init("1.33.4")
    await node.stage("1.34.3")
    found = await node.get(COREDNS)
    main_container(found)["livenessProbe"]["httpGet"]["port"] = 8081
    await node.client.send("PUT", path_of(COREDNS), found, Json)
    _, add_ons = upgrade_steps("1.34.3")
    *_, update = await node.preview("1.34.3", add_ons)
    field = "spec.template.spec.containers[coredns].livenessProbe.httpGet.port"
    assert update.conflicts == {COREDNS: (field,)}

    patches = node.directory / "etc/kubernetes/patches"
    patches.mkdir()
    (patches / "corednsdeployment+json.yaml").write_text(
        "[{op: replace, value: 8081, "
        "path: /spec/template/spec/containers/0/livenessProbe/httpGet/port}]"
    )
    *_, update = await node.preview("1.34.3", add_ons)
    assert update.conflicts == {}
    assert main_container(update.after[COREDNS])["livenessProbe"]["httpGet"]["port"] == 8081


async def test_workstation_renders_what_the_host_renders(node: Node) -> None:
    await node.init(OLD)
    await node.stage(NEW)
    await customize(node)
    on_host = await node.preview(NEW, *upgrade_steps(NEW))
    assert "s3cr3t" not in str([announced(update) for update in on_host])
    staged = node.directory / f"opt/kubelet/{NEW}/kubeadm"
    cached = staged.rename(node.directory / "kubeadm")
    staged.write_text(f"#!/bin/sh\ntouch {node.directory}/ran\n")
    staged.chmod(0o755)
    with pytest.raises(StepFailed, match=f"kubeadm {NEW} is not staged"):
        await node.preview(NEW, *upgrade_steps(NEW))
    node.cache[NEW] = cached
    assert await node.preview(NEW, *upgrade_steps(NEW)) == on_host
    assert not (node.directory / "ran").exists(), "a file with another checksum must not run"


async def test_stock_objects_are_those_of_kubeadm_upgrade_apply(node: Node) -> None:
    await node.init(OLD)
    await node.stage(NEW)
    await node.run_kubeadm(NEW, "apply", "--yes", f"v{NEW}")
    expected = await snapshot(node)
    await node.init(OLD)
    (update,) = await node.preview(NEW, upgrade_steps(NEW)[0])
    await node.kubeadm.write(update)
    found = await snapshot(node)
    for objects in (expected, found):
        del objects["kube-public/ConfigMap/cluster-info"]  # Each `kubeadm init` has its own.
    assert found == expected


async def save_like_pawl_0_6(node: Node, update: ObjectUpdate) -> None:
    record = json.dumps([{"update": msgspec.to_builtins(update), "overwritten": True}])
    path = f"{node.directory}/var/epoch.objects/apply.json"
    await node.hosts.write_file(HOST, path, None, record, 1)


@pytest.mark.parametrize("has_kubeadm", [True, False])
async def test_rollback_restores_what_pawl_0_6_left_overwritten(
    node: Node, has_kubeadm: bool
) -> None:
    await node.init(OLD)
    await node.stage(NEW)
    await customize(node)
    before = await snapshot(node)
    await save_like_pawl_0_6(node, *await node.preview(NEW, upgrade_steps(NEW)[0]))
    await node.run_kubeadm(NEW, "apply", "--yes", f"v{NEW}")
    if not has_kubeadm:
        del node.staged[NEW]
    plan = msgspec.structs.replace(node.plan(OLD, SyncKubeadmConfig(target=OLD)), kind="rollback")
    await node.kubeadm.write(*await node.kubeadm.preview(plan, plan.steps, [HOST]))
    assert before.items() <= (await snapshot(node)).items()


@pytest.mark.parametrize("stage", ["before kubeadm", "after kubeadm", "after the restore"])
async def test_objects_that_pawl_0_6_left_overwritten_are_restored(node: Node, stage: str) -> None:
    await node.init(OLD)
    await node.stage(NEW)
    await customize(node)
    anonymous = "kube-public/RoleBinding/kubeadm:bootstrap-signer-clusterinfo"
    await node.patch(anonymous, {"subjects": [{"kind": "User", "name": "installer"}]})
    before, plan = await snapshot(node), node.plan(NEW, upgrade_steps(NEW)[0])
    (update,) = await node.preview(NEW, plan.steps[0].action)
    assert await node.kubeadm.overwritten(plan, HOST, NEW) is None
    await save_like_pawl_0_6(node, update)
    role = "kube-system/Role/kubeadm:kubelet-config"
    if stage == "after kubeadm":
        await node.run_kubeadm(NEW, "apply", "--yes", f"v{NEW}")
        assert RULE not in (await node.get(role))["rules"]
    elif stage == "after the restore":
        await node.kubeadm.write(update)
    await node.patch(role, {"metadata": {"annotations": {"edited": "later"}}})
    before[role]["metadata"]["annotations"] = {"edited": "later"}

    await node.kubeadm.write(await node.kubeadm.overwritten(plan, HOST, NEW))
    assert before.items() <= (await snapshot(node)).items(), "the state after an abort"

    await node.upgrade(NEW)
    assert await node.kubeadm.overwritten(plan, HOST, NEW) is None
    await roll_back(node, OLD, before)
    before[KUBE_PROXY]["spec"]["minReadySeconds"] = 10
    assert before.items() <= (await snapshot(node)).items()


@pytest.mark.conda
async def test_object_that_changes_after_it_was_read_is_kept_and_named(node: Node) -> None:
    await node.init(PREBUILT[0])

    async def prepare(subject: str) -> ObjectUpdate:
        before = comparable(await node.get(subject))
        after = before | {"metadata": before["metadata"] | {"labels": {"by": "pawl"}}}
        return ObjectUpdate(before={subject: before}, after={subject: after})

    role = "kube-system/Role/kubeadm:kubelet-config"
    update = await prepare(role)
    await node.patch(role, {"rules": [RULE]})
    with pytest.raises(ChangedOutside, match=f"^{role} was changed outside pawl at 2"):
        await node.kubeadm.write(update)
    assert (await node.get(role))["rules"] == [RULE]

    scaled, repeated = await prepare(COREDNS), await prepare(role)
    await node.patch(COREDNS, {"spec": {"replicas": 7}})
    await node.kubeadm.write(repeated)
    for update in (scaled, repeated):
        with pytest.raises(Temporary, match="has changed since it was read"):
            await node.kubeadm.write(update)


def drop_connection_after_each_write(node: Node, writes: list[str]) -> None:
    """Lose the response to every request that changes the API or the host, and list those."""

    def lossy(send: Any, is_write: Any) -> Any:
        async def call(*arguments: Any, **options: Any) -> Any:
            result = await send(*arguments, **options)
            if is_write(arguments):
                writes.append(str(arguments[3] if arguments[0] == HOST else arguments[1]))
                raise Unreachable("the connection was lost")
            return result

        return call

    node.client.done = lossy(node.client.done, lambda arguments: arguments[0] != "DELETE")
    node.hosts.guarded = lossy(node.hosts.guarded, lambda _: True)


@pytest.mark.conda
async def test_no_edit_is_lost_after_any_write_of_an_upgrade(node: Node) -> None:
    """An abort leaves the state after the last write, and a resume or a rollback starts there."""
    old, new = PREBUILT
    kubelet = node.directory / "lib/kubelet"
    config, socket = "# Edited.\nkind: KubeletConfiguration\nmaxPods: 9\n", "unix:///run/a.sock"

    async def create_cluster() -> None:
        await node.init(old)
        await node.stage(new)
        await customize(node)
        shutil.rmtree(node.directory / "var/epoch.objects", ignore_errors=True)
        (kubelet / "instance-config.yaml").unlink(missing_ok=True)
        (kubelet / "config.yaml").write_text(config)
        flags = f'KUBELET_KUBEADM_ARGS="-v=4 --container-runtime-endpoint={socket}"\n'
        (kubelet / "kubeadm-flags.env").write_text(flags)

    def files() -> dict[str, str]:
        return {file.name: file.read_text() for file in kubelet.iterdir()}

    await create_cluster()
    await node.upgrade(new)
    upgraded, upgraded_files = await snapshot(node), files()
    await create_cluster()
    before, writes = await snapshot(node), list[str]()
    drop_connection_after_each_write(node, writes)
    for _ in range(30):
        try:
            await node.upgrade(new)
            break
        except Unreachable:
            for name, found in (await snapshot(node)).items():
                assert found in (before.get(name), upgraded[name]), (name, writes)
            # These two calls are all that an abort does to kubeadm's objects and files.
            assert await node.kubeadm.overwritten(node.plan(new), HOST, new) is None
            assert not await node.kubeadm.restore_kubelet_files(HOST, 1)
            for update in await rollback_updates(node, old, before):
                for name, found in update.after.items():
                    diff = object_diff(before.get(name, found), found)
                    assert all("minReadySeconds" in line for line in diff), (name, writes)
            now = files()
            assert now["config.yaml"].startswith(config)
            assert "-v=4" in now["kubeadm-flags.env"]
            assert socket in now["config.yaml"] + now["kubeadm-flags.env"], writes
            annotations = (await node.get(f"Node/{HOST}"))["metadata"].get("annotations")
            assert annotations or socket in now["instance-config.yaml"], writes
    found = await snapshot(node)
    assert all(found[name] == upgraded[name] for name in found if "cluster-info" not in name)
    assert files() == upgraded_files
    assert len(writes) == len(set(writes)) >= 10, "each change is made once"

    del node.client.done, node.hosts.guarded
    await roll_back(node, old, before)
    before[KUBE_PROXY]["spec"]["minReadySeconds"] = 10
    assert before.items() <= (await snapshot(node)).items()


def fields(value: Any, path: Field = ()) -> Iterator[Field]:
    """Yield the path of each field and list item, at any depth."""
    if isinstance(value, dict | list):
        for key in list(value) if isinstance(value, dict) else range(len(value)):
            yield (*path, key)
            yield from fields(value[key], (*path, key))


def lookup(value: Any, path: Field) -> Any:
    try:
        for key in path:
            value = value[key]
    except KeyError, IndexError, TypeError:
        return None
    return value


def edits(found: Json) -> Iterator[tuple[Field, Any]]:
    """Yield the removal (None) of each field, and another value for each scalar."""
    for path in fields(found):
        value = lookup(found, path)
        if path[0] in ("apiVersion", "kind") or path[-1] == "metadata":
            continue
        yield path, None
        if isinstance(value, bool):
            yield path, not value
        elif isinstance(value, int):
            yield path, value + 1
        elif isinstance(value, str):
            yield path, f"{value}\n# edited\n" if "\n" in value else f"{value}0"


async def edit(node: Node, subject: str, found: Json, path: Field, value: Any) -> bool:
    """Change one field, and return whether the API server has accepted that."""
    edited = deepcopy(found)
    if value is None:
        del lookup(edited, path[:-1])[path[-1]]
    else:
        lookup(edited, path[:-1])[path[-1]] = value
    try:
        stored = await node.client.send("PUT", path_of(subject), edited, Json)
    except KubeRefused:
        return False
    return comparable(stored) != found


@pytest.mark.parametrize("part", [0, *map(full, range(1, SWEEP_PARTS))])
async def test_each_changed_field_is_kept_or_announced(node: Node, part: int) -> None:
    """Each round changes one field of every object. The parts together change all fields."""
    await node.init(OLD)
    stock = await snapshot(node)
    await node.stage(NEW)
    await node.upgrade(NEW)
    upgraded = await snapshot(node)
    pending = {name: list(edits(found))[part::SWEEP_PARTS] for name, found in stock.items()}
    # Without these documents kubeadm itself fails.
    for name in CONFIG_MAPS:
        pending[name] = [(path, new) for path, new in pending[name] if new or path[0] != "data"]
    while any(pending.values()):
        for subject, found in (await snapshot(node)).items():
            if subject in stock and found != stock[subject]:
                collection = path_of(subject).rpartition("/")[0]
                await node.client.done("DELETE", path_of(subject), None)
                await node.client.send("POST", collection, stock[subject], Json)
        changed = {}
        for subject, todo in pending.items():
            while todo and subject not in changed:
                path, value = todo.pop()
                if await edit(node, subject, stock[subject], path, value):
                    changed[subject] = path
        before = await snapshot(node)
        conflicts = await upgrade_as_announced(node, NEW)
        after = await snapshot(node)
        for subject, path in changed.items():
            old, new, edited, result = (
                lookup(side[subject], path) for side in (stock, upgraded, before, after)
            )
            if old == new and subject not in conflicts:
                is_kept = result == edited
                # Removing an item moves the next one, which kubeadm may change, into its place.
                is_still_removed = isinstance(path[-1], int) and old not in (
                    lookup(after[subject], path[:-1]) or ()
                )
                assert is_kept or is_still_removed, (subject, path)


@pytest.mark.parametrize("has_kubeadm", [True, False])
async def test_objects_are_prepared_for_a_join_without_ssh(node: Node, has_kubeadm: bool) -> None:
    await node.init(OLD)
    await node.stage(NEW)
    if has_kubeadm:
        node.cache[NEW] = node.directory / f"opt/kubelet/{NEW}/kubeadm"
    node.staged.clear()

    updates = await node.preview(NEW, *upgrade_steps(NEW, host=""), ssh=False)
    for update in updates:
        await node.kubeadm.write(update)
        assert await node.kubeadm.differences(update) == []

    assert (
        f"kubernetesVersion: v{NEW}" in (await node.data("kubeadm-config"))["ClusterConfiguration"]
    )
    assert main_container(await node.get(KUBE_PROXY))["image"].endswith(f":v{NEW}")
    binding = await node.get("ClusterRoleBinding/kubeadm:apiserver-kubelet-client")
    assert binding["roleRef"]["name"] == "system:kubelet-api-admin"
