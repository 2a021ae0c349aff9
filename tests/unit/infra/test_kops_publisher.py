"""The kOps publisher with a fake `kops`. tests/slow/test_kops_command.py runs the real command."""

import json
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import pytest
from anyio.lowlevel import checkpoint
from msgspec.structs import replace

from pawl.core.model.actions import PublishTemplate
from pawl.core.model.errors import StepFailed
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.groups import GroupProblem
from pawl.core.model.plan import Target
from pawl.core.model.settings.groups import GroupConfig
from pawl.core.model.settings.kops import KopsConfig
from pawl.infra.kops.changes import Change, parse_changes
from pawl.infra.kops.command import Kops
from pawl.infra.kops.discovery import kops_settings
from pawl.infra.kops.publisher import KopsPublisher
from pawl.infra.processes import DetachedRunner, Processes
from support.sim.group_runs import complete
from support.sim.groups import grouped
from support.sim.harness import build_plan, virtual
from support.sim.rollback import rollback_plan_for

OLD, NEW = "1.30.14", "1.31.14"
KOPS = KopsConfig(cluster="shop", state_store="s3://kops")
ROLES = {"a": "Master", "b": "Master", "web": "Node", "batch": "Node", "bastions": "Bastion"}
A, B, WEB, BATCH = GROUPS = (
    GroupConfig(name="a", role="control-plane", asg="a.masters.shop", surge=False, kops=KOPS),
    GroupConfig(name="b", role="control-plane", asg="b.masters.shop", surge=False, kops=KOPS),
    GroupConfig(name="web", role="worker", asg="web.shop", kops=KOPS),
    GroupConfig(name="batch", role="worker", asg="batch.shop", kops=KOPS),
)
MODIFY, CREATE = "Will modify resources:\n", "Will create resources:\n"
SUMMARY = "Must specify --yes to apply changes\n"


class FakeKops(DetachedRunner):
    """A cluster's spec, and the version of each instance group's template."""

    def __init__(self, directory: Path, version: str = OLD) -> None:
        super().__init__(directory / "update.log")
        etcd = [{"name": "main", "version": "3.5.21"}, {"name": "events", "version": "3.5.21"}]
        self.spec: dict[str, Any] = {"kubernetesVersion": version, "etcdClusters": etcd}
        self.groups = {name: {"role": role} for name, role in ROLES.items()}
        self.templates = dict.fromkeys(ROLES, version)
        self.pending, self.unsupported = "", ""
        self.launch_settings: dict[str, dict[str, Any]] = {}
        self.updates: list[dict[str, str]] = []

    def publisher(
        self, group: GroupConfig, groups: Sequence[GroupConfig] = GROUPS
    ) -> KopsPublisher:
        kops = Kops(KOPS, self.log.parent, {}, 60.0, Processes(self.capture, lambda _: self))
        return KopsPublisher(group, KOPS, groups, kops, self.aws)

    async def aws(self, _service: str, _operation: str, /, **arguments: Any) -> dict[str, Any]:
        groups = [
            {"AutoScalingGroupName": name, "DesiredCapacity": 1, "MaxSize": 1}
            | self.launch_settings.get(name, {"LaunchTemplate": _template("$Latest")})
            for name in arguments["AutoScalingGroupNames"]
        ]
        return {"AutoScalingGroups": groups}

    async def problems(
        self, groups: Sequence[GroupConfig] = GROUPS, source: str = OLD, target: str = NEW
    ) -> list[GroupProblem]:
        actions = [
            PublishTemplate(group=g.name, role=g.role, source=source, target=target) for g in groups
        ]
        state = ClusterState(cluster="shop", taken_at=0.0)
        return [p for g in groups for p in await self.publisher(g, groups).problems(actions, state)]

    async def capture(self, argv: Sequence[str], _: Mapping[str, str]) -> Any:
        cluster = _object("Cluster", "shop", self.spec)
        if argv[1:3] == ["get", "all"]:
            groups = [_object("InstanceGroup", name, spec) for name, spec in self.groups.items()]
            output = json.dumps([cluster, *groups])
        elif argv[1] == "get":
            etcd = [{"version": "3.5.31", **each} for each in self.spec["etcdClusters"]]
            cluster["spec"] = {**self.spec, "etcdClusters": etcd}
            output = f"\n//\n//   WARNING\n//\n\n{json.dumps(cluster)}"
        else:
            version, names = _update_of(_options(argv))
            if version == self.unsupported:
                return subprocess.CompletedProcess(argv, 1, "", "key: x\nError: too old\n")
            changed = [name for name in names if self.templates[name] != version]
            output = "".join(f"{MODIFY}  ManagedFile/nodeupconfig-{name}\n" for name in changed)
            output += self.pending
            output += SUMMARY if output else "No changes need to be applied\n"
        return subprocess.CompletedProcess(argv, 0, output, "")

    async def run(self, argv: Sequence[str], *_: Any, **__: Any) -> int:
        options = _options(argv)
        if argv[1] == "edit":
            self.spec["kubernetesVersion"] = options["--set"].partition("=")[2]
        else:
            version, names = _update_of(options)
            self.templates |= dict.fromkeys(names, version)
            self.updates.append(options)
        return 0

    def published(self, version: str) -> set[str]:
        return {name for name, own in self.templates.items() if own == version}


def _object(kind: str, name: str, spec: Any) -> dict[str, Any]:
    version = "kops.k8s.io/v1alpha2"
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec}


def _template(version: str) -> dict[str, str]:
    return {"LaunchTemplateId": "lt-1", "Version": version}


def _options(argv: Sequence[str]) -> dict[str, str]:
    return {word.partition("=")[0]: word.partition("=")[2] for word in argv[3:]}


def _update_of(options: Mapping[str, str]) -> tuple[str, list[str]]:
    config = Path(options["--state"].removeprefix("file://"), "shop/config")
    version = json.loads(config.read_text())["spec"]["kubernetesVersion"]
    return version, options["--instance-group"].split(",")


@virtual
async def test_every_template_of_a_planned_rollback_is_published(tmp_path: Path) -> None:
    cluster = grouped("control-plane", "worker", kubernetes=OLD)
    await complete(cluster, plan := build_plan(cluster, Target(kubernetes=NEW)))
    steps = rollback_plan_for(cluster, plan).steps
    kops, groups, seen = FakeKops(tmp_path, NEW), {"control-plane": A, "worker": WEB}, []

    for action in (step.action for step in steps if isinstance(step.action, PublishTemplate)):
        publisher = kops.publisher(groups[action.role], (A, B, WEB))
        await publisher.publish(action.target, checkpoint)
        seen.append((kops.spec["kubernetesVersion"], kops.published(NEW)))

    assert seen == [(NEW, {"a", "b"}), (OLD, set())]


@pytest.mark.anyio
async def test_each_update_covers_every_group_that_may_have_the_version(tmp_path: Path) -> None:
    kops = FakeKops(tmp_path)

    for group in (*GROUPS, *GROUPS):
        await kops.publisher(group).publish(NEW, checkpoint)

    assert [update["--instance-group"] for update in kops.updates] == [
        "a,b",
        "a,b,web",
        "a,b,bastions,batch,web",
    ]
    assert list(tmp_path.iterdir()) == [kops.log]


@pytest.mark.anyio
async def test_nothing_changes_if_the_gate_refuses(tmp_path: Path) -> None:
    async def refuse() -> None:
        raise StepFailed("refused")

    kops = FakeKops(tmp_path)
    with pytest.raises(StepFailed, match="refused"):
        await kops.publisher(A).publish(NEW, refuse)
    assert (kops.spec["kubernetesVersion"], kops.updates) == (OLD, [])


@pytest.mark.anyio
@pytest.mark.parametrize(
    ("pending", "expected"),
    [
        (f"{MODIFY}  ManagedFile/etcd-cluster-spec-events\n", "size of etcd (events)"),
        (f"{CREATE}  ManagedFile/etcd-cluster-spec-cilium\n", "size of etcd (cilium)"),
        (f"{CREATE}  NatGateway/a.shop\n", "create NatGateway/a.shop"),
        ("Items will be deleted during update:\n  VPCCIDRBlock   10/8\n", "delete VPCCIDRBlock/10"),
        ("Will destroy resources:\n  VPC/shop\n", "under an unknown heading"),
    ],
)
async def test_change_that_kops_cannot_omit_blocks_the_plan_and_the_step(
    tmp_path: Path, pending: str, expected: str
) -> None:
    kops = FakeKops(tmp_path)
    kops.pending = pending

    (problem,) = await kops.problems()
    with pytest.raises(StepFailed) as failure:
        await kops.publisher(A).publish(NEW, checkpoint)

    assert problem.kind == "unsafe-publish"
    assert expected in problem.message
    assert expected in str(failure.value)
    assert (kops.spec["kubernetesVersion"], kops.updates) == (OLD, [])


@pytest.mark.anyio
async def test_other_pending_changes_block_only_an_upgrade_and_are_omitted(tmp_path: Path) -> None:
    kops = FakeKops(tmp_path)
    kops.pending = f"{MODIFY}  AutoscalingGroup/web.shop\n"
    assert await kops.problems() == []

    kops.pending += "  IAMRolePolicy/nodes.shop\n"
    (problem,) = await kops.problems()
    await kops.publisher(A).publish(NEW, checkpoint)

    assert problem.kind == "unchanged-template"
    assert kops.updates[0]["--lifecycle-overrides"] == (
        "AutoscalingGroup=ExistsAndWarnIfChanges,IAMRolePolicy=ExistsAndWarnIfChanges"
    )


@pytest.mark.anyio
async def test_each_etcd_cluster_needs_a_pinned_version(tmp_path: Path) -> None:
    kops = FakeKops(tmp_path)
    del kops.spec["etcdClusters"][1]["version"]
    (problem,) = await kops.problems()
    assert problem.kind == "unsafe-publish"
    assert problem.remedy.split("`")[1] == (
        "kops edit cluster --name=shop --state=s3://kops "
        "'--set=spec.etcdClusters[1].version=3.5.31'"
    )


@pytest.mark.anyio
@pytest.mark.parametrize(
    ("group", "remedy"),
    [
        (replace(B, surge=True), "Set `surge: false` for group b."),
        (replace(WEB, asg="web.other"), "Correct the `asg` and `kops` settings of group web."),
        (replace(B, role="worker"), "Set `role: control-plane` for group b."),
    ],
)
async def test_group_must_match_its_instance_group(
    tmp_path: Path, group: GroupConfig, remedy: str
) -> None:
    assert [problem.remedy for problem in await FakeKops(tmp_path).problems((A, group))] == [remedy]


@pytest.mark.anyio
async def test_karpenter_blocks_the_plan_and_the_autoscaler_is_a_warning(tmp_path: Path) -> None:
    kops = FakeKops(tmp_path)
    kops.spec["clusterAutoscaler"] = {"enabled": True}
    kops.groups["spot"] = {"role": "Node", "manager": "Karpenter"}
    assert [p.kind for p in await kops.problems()] == ["unsafe-publish", "interference"]


@pytest.mark.anyio
@pytest.mark.parametrize("asg", [A.asg, BATCH.asg, "bastions.shop"])
@pytest.mark.parametrize("version", ["7", "$Default", "$Latest"])
@pytest.mark.parametrize("is_mixed", [False, True])
async def test_every_group_must_follow_its_launch_template(
    tmp_path: Path, asg: str, version: str, is_mixed: bool
) -> None:
    kops, template = FakeKops(tmp_path), _template(version)
    policy = {"LaunchTemplate": {"LaunchTemplateSpecification": template}}
    kops.launch_settings[asg] = (
        {"MixedInstancesPolicy": policy} if is_mixed else {"LaunchTemplate": template}
    )
    found = [(p.kind, f"template version ({asg})" in p.message) for p in await kops.problems()]
    assert found == ([] if version == "$Latest" else [("unchanged-template", True)])


@pytest.mark.anyio
async def test_upgrade_needs_a_kops_that_can_roll_it_back(tmp_path: Path) -> None:
    kops = FakeKops(tmp_path)
    kops.unsupported = OLD
    (problem,) = await kops.problems()
    assert problem.message.startswith(
        f"could not be rolled back to {OLD}: `kops update cluster` failed: too old. Its output"
    )


@pytest.mark.anyio
async def test_missing_command_is_an_error_with_a_remedy(tmp_path: Path) -> None:
    with pytest.raises(StepFailed, match=r"cannot start kops \(No such file .* PATH"):
        await Kops(KOPS, tmp_path, {"PATH": str(tmp_path)}, 60.0).spec()


def test_only_resource_names_are_read_from_a_preview() -> None:
    output = (
        "\n*****\n\nA new kops version is available: 1.37.0\n\n*****\n\n"
        f"{MODIFY}  ManagedFile/nodeupconfig-web\n  \tContents            \n"
        "  \t                    \t+ text\r  VPC/in-a-file\n\n"
        "Items will be deleted only when the --prune flag is specified:\n"
        f"  SecurityGroupRule    sg-1: port=22\n\n{SUMMARY}"
    )
    assert parse_changes(output) == [Change("modify", "ManagedFile", "nodeupconfig-web")]


@pytest.mark.parametrize("output", ["", f"{MODIFY}  VPC/shop\n", f"- VPC: shop\n{SUMMARY}"])
def test_unreadable_preview_is_not_an_empty_one(output: str) -> None:
    with pytest.raises(ValueError, match=r"^it "):
        parse_changes(output)


def test_init_reads_the_cluster_from_the_tags() -> None:
    notes: list[str] = []
    tags, environment = {"KubernetesCluster": "shop"}, {"KOPS_STATE_STORE": "s3://kops"}
    kops = {"cluster": "shop", "state_store": "s3://kops"}

    assert kops_settings(A.asg, tags, environment, notes) == {"kops": kops, "surge": False}
    assert kops_settings("api.apiservers.shop", tags, environment, notes) == {"kops": kops}
    assert notes == []
    assert kops_settings(WEB.asg, tags, {}, notes) == {"kops": {"cluster": "shop"}}
    assert kops_settings(WEB.asg, {}, environment, notes) == {}
    assert len(notes) == 2
