"""A real API server and etcd reject the prober, and the report shows no outage."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import anyio
import pytest
from msgspec.structs import replace

from pawl.core.adapters.kube.client import KubeClient
from pawl.core.model.probe_records import NotMeasured, Request, WatchSeen, parse
from pawl.core.model.settings.config import Config
from pawl.core.report.indicators import evaluate_indicators
from pawl.core.report.measured import ProbeResults, measure
from pawl.core.verify.prober import process
from support.kube_apiserver import Api, api_server, prober_config

NAMESPACE = "/api/v1/namespaces/pawl-probe"
ADMISSION = "/apis/admissionregistration.k8s.io/v1"
NAMED = {"metadata": {"name": "test"}}
RULE = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["*"], "resources": ["configmaps"]}


@pytest.fixture
def api(tmp_path: Path) -> Iterator[Api]:
    with api_server(tmp_path) as server:
        yield server


def send(api: Api, method: str, path: str, body: object) -> Any:
    async def request() -> Any:
        client = KubeClient(api.kubeconfig, "", 60)
        try:
            return await client.send(method, path, body, dict)
        finally:
            await client.aclose()

    return anyio.run(request)


@contextmanager
def probing(config: Config, directory: Path) -> Iterator[Path]:
    handle = process.start(config, directory / "probes")
    try:
        yield handle.path
    finally:
        assert process.stop(handle)


def wait_for(path: Path, kind: Any, matches: Callable[[Any], bool] = bool) -> None:
    """Wait for ten new records."""
    since = time.time()
    while True:
        found = [r for r in parse(path.read_bytes().splitlines()) if r.at > since]
        if sum(isinstance(r, kind) and matches(r) for r in found) >= 10:
            return
        assert time.time() < since + 90, found[-20:]
        time.sleep(0.2)


def assert_no_failure(path: Path) -> ProbeResults:
    records = list(parse(path.read_bytes().splitlines()))
    measured = measure(records, records[0].at, time.time())
    assert measured
    assert [probe.errors for probe in measured.probes] == [{}, {}]
    assert not (measured.watch and measured.watch.missed)
    first = evaluate_indicators(measured, unreverted_changes=0)[0]
    assert (first.name, first.value) == ("probe api new", "not measured")
    return measured


def test_rejected_writes_are_not_measured_but_a_broken_webhook_is_a_failure(
    api: Api, tmp_path: Path
) -> None:
    with probing(prober_config(api, api_per_second=10), tmp_path) as path:
        wait_for(path, WatchSeen)

        quotas, limit = f"{NAMESPACE}/resourcequotas", {"configmaps": "0"}
        quota = send(api, "POST", quotas, NAMED | {"spec": {"hard": limit}})
        send(
            api, "PUT", f"{quotas}/test/status", quota | {"status": {"hard": limit, "used": limit}}
        )
        wait_for(path, NotMeasured, lambda r: "exceeded quota" in r.why)
        send(api, "DELETE", f"{quotas}/test", {})
        wait_for(path, WatchSeen)

        policy = {
            "matchConstraints": {"resourceRules": [RULE]},
            "validations": [{"expression": "false"}],
        }
        binding = {"policyName": "test", "validationActions": ["Deny"]}
        send(api, "POST", f"{ADMISSION}/validatingadmissionpolicies", NAMED | {"spec": policy})
        send(
            api, "POST", f"{ADMISSION}/validatingadmissionpolicybindings", NAMED | {"spec": binding}
        )
        wait_for(path, NotMeasured, lambda r: "ValidatingAdmissionPolicy" in r.why)
        send(api, "DELETE", f"{ADMISSION}/validatingadmissionpolicybindings/test", {})
        wait_for(path, WatchSeen)

        # Without a controller manager, the namespace is terminating until the test finalizes it.
        namespace = send(api, "DELETE", NAMESPACE, {})
        wait_for(path, NotMeasured, lambda r: "being terminated" in r.why)
        wait_for(path, Request, lambda r: r.ok and r.op == "get")
        send(api, "PUT", f"{NAMESPACE}/finalize", namespace | {"spec": {"finalizers": []}})
        wait_for(path, WatchSeen)
        assert_no_failure(path)

        webhook = {
            "name": "down.example.com",
            "clientConfig": {"url": "https://127.0.0.1:1"},
            "rules": [RULE],
            "sideEffects": "None",
            "admissionReviewVersions": ["v1"],
        }
        send(
            api,
            "POST",
            f"{ADMISSION}/validatingwebhookconfigurations",
            NAMED | {"webhooks": [webhook]},
        )
        wait_for(path, Request, lambda r: r.error == "status 500")


def test_expired_certificate_is_not_an_outage_of_the_api_or_etcd(api: Api, tmp_path: Path) -> None:
    """The certificate expires while the prober runs, because it checks that only at its start."""
    crt, key = api.authority.issue("etcd-client", days=-1)
    api.authority.issue("admin", organization="system:masters", days=20 / 86400)
    config = prober_config(api, api_per_second=10, timeout=10)
    assert config.etcd
    config = replace(config, etcd=replace(config.etcd, cert=str(crt), key=str(key)))
    with probing(config, tmp_path) as path:
        wait_for(path, NotMeasured, lambda r: r.probe == "etcd")
        wait_for(path, NotMeasured, lambda r: "status 401" in r.why)
    measured = assert_no_failure(path)
    assert measured.etcd is None
    assert "member cp-1" in measured.own_failures
