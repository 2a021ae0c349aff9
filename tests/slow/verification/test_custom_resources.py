"""Chaos Mesh experiments and the prometheus-operator objects, on an API server with the real CRDs.

No controller runs. The tests write an experiment's status and finalizer, which the CRD validates.
"""

import asyncio
import sys
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import anyio
import msgspec
import pytest
import yaml

from lab.sources.operators import CHAOS_MESH, OPERATOR
from pawl.core.adapters.kube import KubeClient
from pawl.core.adapters.packs.chaos_mesh import WAIT_SECONDS, ChaosMeshExperiment, Manifest
from pawl.core.model.errors import Unreachable
from pawl.core.model.verification import Outcome
from pawl.core.verify.analysis.pack import Check, CommandResult, Pack
from pawl.core.verify.checks.pack_runner import PackRunner
from support.kube_apiserver import Api, api_server, install_crds, read_crd
from support.paths import ROOT
from support.third_party import go_module_directory

pytestmark = [pytest.mark.full, pytest.mark.anyio]

EXPERIMENTS = "/apis/chaos-mesh.org/v1alpha1/namespaces/default/podchaos"
SPEC = {"action": "pod-failure", "mode": "all", "selector": {"labelSelectors": {"app": "web"}}}
MANIFEST = {"apiVersion": "chaos-mesh.org/v1alpha1", "kind": "PodChaos", "spec": SPEC}
TIMEOUT = 300.0


@pytest.fixture(scope="module")
def chaos_crds() -> Path:
    return go_module_directory(*CHAOS_MESH, "config/crd/bases")


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory, chaos_crds: Path) -> Iterator[Api]:
    operator_crds = go_module_directory(*OPERATOR, "example/prometheus-operator-crd")
    with api_server(tmp_path_factory.mktemp("api")) as server:
        install_crds(
            server,
            chaos_crds / "chaos-mesh.org_podchaos.yaml",
            operator_crds / "monitoring.coreos.com_servicemonitors.yaml",
            operator_crds / "monitoring.coreos.com_prometheusrules.yaml",
        )
        yield server


class Scenario:
    """Runs one check, and lets the test act as the Chaos Mesh controller and as the command."""

    def __init__(self, client: KubeClient) -> None:
        self.client = client
        self.command_started = anyio.Event()
        self.exit_code: asyncio.Future[int] = asyncio.Future()
        self.scope = anyio.CancelScope()

    def start(self, wait: float = WAIT_SECONDS, **fields: object) -> asyncio.Task[Outcome]:
        manifest = msgspec.convert(MANIFEST | fields, Manifest)
        check = Check(name="fault", chaos_mesh="fault.yaml", run=("x",), seconds=0)

        async def command(_: Check) -> CommandResult:
            self.command_started.set()
            return CommandResult(code=await self.exit_code, seconds=0)

        async def run() -> Outcome:
            runner = PackRunner(
                pack=Pack(pack="shop", checks=(check,)),
                commands=command,
                chaos_mesh=lambda c: ChaosMeshExperiment(
                    self.client, manifest, "shop", c, wait
                ).inject(),
            )
            with self.scope:
                return await runner.one(check, "after")
            raise asyncio.CancelledError

        return asyncio.create_task(run())

    async def experiments(self) -> list[Any]:
        return await self.client.list_all(EXPERIMENTS, dict)

    async def wait_for(self, metadata_field: str = "uid") -> Any:
        with anyio.fail_after(TIMEOUT):
            while True:
                for found in await self.experiments():
                    if metadata_field in found["metadata"]:
                        return found
                await anyio.sleep(0.2)

    async def patch(self, **body: object) -> None:
        path = f"{EXPERIMENTS}/{(await self.wait_for())['metadata']['name']}"
        await self.client.send("PATCH", path, body, dict, patch=True, strict=True)

    async def inject(self, *phases: str) -> None:
        await self.patch(metadata={"finalizers": ["chaos-mesh/records"]}, status=status(*phases))

    async def recover(self) -> None:
        await self.wait_for("deletionTimestamp")
        await self.patch(metadata={"finalizers": None})

    async def wait_for_command(self) -> None:
        with anyio.fail_after(TIMEOUT):
            await self.command_started.wait()


def status(*phases: str) -> dict[str, Any]:
    """Return the status of an experiment that has one target in each of the phases."""
    event = {"type": "Failed", "operation": "Apply", "timestamp": "2027-01-01T00:00:00Z"}
    records = [
        {"id": f"default/web-{n}", "selectorKey": ".", "phase": phase}
        | {"injectedCount": 0, "recoveredCount": 0, "events": [event | {"message": "no daemon"}]}
        for n, phase in enumerate(phases)
    ]
    return {
        "conditions": [{"type": "AllInjected", "status": "True"}],
        "experiment": {"containerRecords": records},
    }


class FaultyClient(KubeClient):
    """Adds `initial_status` to new experiments, and loses one response per method in `lose`."""

    initial_status: dict[str, Any] | None = None
    lose: frozenset[str] = frozenset()

    async def send(self, method: str, path: str, body: Any, kind: Any, **options: bool) -> Any:
        if method == "POST" and self.initial_status:
            body = body | {"status": self.initial_status}
        response = await super().send(method, path, body, kind, **options)
        if method in self.lose:
            self.lose -= {method}
            raise Unreachable("the API server restarted")
        return response


@pytest.fixture
async def client(api: Api) -> AsyncIterator[FaultyClient]:
    connection = FaultyClient(api.kubeconfig, "", TIMEOUT)
    yield connection
    await connection.aclose()


@pytest.fixture
async def scenario(client: FaultyClient) -> AsyncIterator[Scenario]:
    instance = Scenario(client)
    yield instance
    if leftovers := await instance.experiments():
        await instance.patch(metadata={"finalizers": None})
        await client.done("DELETE", EXPERIMENTS, None)
    assert leftovers == []


def test_every_experiment_kind_has_the_path_and_fields_that_pawl_uses(chaos_crds: Path) -> None:
    internal = {"PodHttpChaos", "PodIOChaos", "PodNetworkChaos"}
    specs = [read_crd(path)["spec"] for path in chaos_crds.glob("*chaos.yaml")]
    experiments = [spec for spec in specs if spec["names"]["kind"] not in internal]
    assert len(experiments) == 14
    for spec in experiments:
        assert (spec["scope"], spec["names"]["plural"]) == (
            "Namespaced",
            spec["names"]["kind"].lower(),
        )
        schema = spec["versions"][0]["schema"]["openAPIV3Schema"]["properties"]
        assert "duration" in schema["spec"]["properties"]
        assert "containerRecords" in schema["status"]["properties"]["experiment"]["properties"]


@pytest.mark.parametrize(("code", "verdict"), [(0, "pass"), (1, "fail"), (7, "error")])
async def test_command_runs_between_injection_and_recovery(
    scenario: Scenario, code: int, verdict: str
) -> None:
    check = scenario.start()
    assert (await scenario.wait_for())["spec"] == SPEC | {"duration": "420s"}
    assert not scenario.command_started.is_set()
    await scenario.inject("Injected", "Injected")
    scenario.exit_code.set_result(code)
    await scenario.recover()
    outcome = await check
    assert outcome.verdict == verdict
    assert "on 2 targets" in outcome.why


@pytest.mark.parametrize(
    ("fields", "phases", "cause"),
    [
        ({}, (), "it has no targets"),
        ({}, ("Injected", "Not Injected"), "web-1 is in phase 'Not Injected': no daemon"),
        ({"spec": SPEC | {"selector": {"labelSelector": {"app": "web"}}}}, (), "unknown field"),
        ({"spec": SPEC | {"action": "explode"}}, (), "Unsupported value"),
        ({"kind": "NetworkChaos"}, (), "Check that Chaos Mesh is installed"),
        ({"metadata": {"namespace": "missing"}}, (), '"missing" not found'),
        ({"metadata": {"namespace": "x/../default"}}, (), "there is no object"),
    ],
)
async def test_experiment_that_is_not_injected_is_an_error(
    scenario: Scenario, client: FaultyClient, fields: Any, phases: tuple[str, ...], cause: str
) -> None:
    client.initial_status = status(*phases)
    scenario.exit_code.set_result(0)
    outcome = await scenario.start(wait=0, **fields)
    assert outcome.verdict == "error"
    assert cause in outcome.why
    assert not scenario.command_started.is_set()


@pytest.mark.parametrize(
    ("code", "verdict", "why"), [(0, "error", "ended before the check"), (1, "fail", "exit code 1")]
)
async def test_fault_that_ends_early_never_passes(
    scenario: Scenario, code: int, verdict: str, why: str
) -> None:
    check = scenario.start()
    await scenario.inject("Injected")
    await scenario.wait_for_command()
    await scenario.inject("Not Injected")
    scenario.exit_code.set_result(code)
    await scenario.recover()
    outcome = await check
    assert outcome.verdict == verdict
    assert why in outcome.why


async def test_fault_that_does_not_recover_fails(scenario: Scenario, client: FaultyClient) -> None:
    client.initial_status = status("Injected")
    check = scenario.start(wait=0)
    await scenario.inject("Injected")
    scenario.exit_code.set_result(0)
    outcome = await check
    assert outcome.verdict == "fail"
    assert "kubectl -n default delete podchaos pawl-" in outcome.why
    await scenario.recover()


async def test_lost_responses_are_retried(scenario: Scenario, client: FaultyClient) -> None:
    client.initial_status, client.lose = status("Injected"), frozenset({"POST", "DELETE"})
    scenario.exit_code.set_result(0)
    assert (await scenario.start()).verdict == "pass"
    assert not client.lose


@pytest.mark.parametrize("phase", ["Not Injected", "Injected"])
async def test_end_of_the_run_removes_the_experiment(scenario: Scenario, phase: str) -> None:
    check = scenario.start()
    await scenario.inject(phase)
    if phase == "Injected":
        await scenario.wait_for_command()
    scenario.scope.cancel()
    await scenario.recover()
    await asyncio.wait([check])
    assert check.cancelled()


async def test_experiment_without_the_owner_label_is_not_deleted(scenario: Scenario) -> None:
    check = scenario.start()
    await scenario.patch(metadata={"labels": None}, status=status("Injected"))
    scenario.exit_code.set_result(0)
    assert "was not created by pawl" in (await check).why
    assert len(await scenario.experiments()) == 1
    await scenario.client.done("DELETE", EXPERIMENTS, None)


async def test_cli_removes_the_experiment_after_sigkill_and_on_sigterm(
    api: Api, scenario: Scenario, tmp_path: Path
) -> None:
    check = {"name": "fault", "chaos_mesh": "fault.yaml", "seconds": 3600}
    access = {"endpoint": api.url, "kubeconfig": str(api.kubeconfig)}
    for name, content in (
        ("pawl", {"cluster": "shop", "api": access}),
        ("pack", {"pack": "shop", "checks": [check]}),
        ("fault", MANIFEST),
    ):
        (tmp_path / f"{name}.yaml").write_text(yaml.safe_dump(content))
    command = [sys.executable, "-m", "pawl", "verify", "pack", "pack.yaml"]
    with anyio.fail_after(TIMEOUT):
        async with await anyio.open_process(command, cwd=tmp_path, stderr=None) as process:
            await scenario.inject("Injected")
            process.kill()
        async with await anyio.open_process(command, cwd=tmp_path, stderr=None) as process:
            await scenario.recover()
            await scenario.inject("Injected")
            process.terminate()
            await scenario.recover()
    assert process.returncode == 130


async def test_prometheus_operator_objects_pass_strict_validation(client: KubeClient) -> None:
    await client.done("POST", "/api/v1/namespaces", {"metadata": {"name": "pawl"}})
    text = (ROOT / "deploy/monitoring/prometheus-operator.yaml").read_text()
    for shipped in yaml.safe_load_all(text):
        path = f"/apis/{shipped['apiVersion']}/namespaces/pawl/{shipped['kind'].lower()}s"
        stored = await client.send("POST", path, shipped, dict, strict=True)
        assert stored["spec"] == shipped["spec"]
