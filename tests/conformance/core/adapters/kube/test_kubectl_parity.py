"""kubectl, pawl and the prober interpret a kubeconfig in the same way."""

import asyncio
import base64
import json
import os
import ssl
import subprocess
from collections.abc import Iterator
from contextlib import aclosing, closing
from pathlib import Path
from typing import Any

import anyio
import pytest
import yaml
from msgspec.structs import replace

from pawl.core.adapters.kube.client import KubeClient
from pawl.core.kubeconfig.context import current_context
from pawl.core.kubeconfig.credential import CredentialsUnavailable
from pawl.core.kubeconfig.files import extract_context
from pawl.core.kubeconfig.login import Login
from pawl.core.kubeconfig.tls import etcd_context
from pawl.core.model.probe_records import Note, Request, parse
from pawl.core.verify.prober import process
from pawl.core.verify.prober.access import ApiAccess
from pawl.core.verify.prober.apiclient import ApiClient, Pool
from pawl.core.verify.prober.transport import HttpRequest
from support.binaries import binaries
from support.fake_api_server import FakeApi, fake_api
from support.kube_apiserver import Api, api_server, prober_config
from support.pki import Authority
from support.proxy import proxy, socks_proxy
from support.versions import OLD

pytestmark = pytest.mark.anyio
PROTECTED = "/api/v1/namespaces"
V1 = "client.authentication.k8s.io/v1"


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Api]:
    with api_server(tmp_path_factory.mktemp("kube")) as created:
        yield created


@pytest.fixture(scope="module")
def kubectl(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return binaries("kubectl", OLD, tmp_path_factory.mktemp("bin")) / "kubectl"


def variant(
    source: Path, directory: Path, user: dict[str, Any] | None = None, **cluster: str
) -> Path:
    """Copy a kubeconfig with another user or additional cluster settings."""
    document = yaml.safe_load(extract_context([source]))
    document["clusters"][0]["cluster"] |= {k.replace("_", "-"): v for k, v in cluster.items()}
    if user:
        document["users"][0]["user"] = user
    (path := directory / "variant").write_text(yaml.safe_dump(document))
    return path


def plugin_user(directory: Path, *statuses: dict[str, str]) -> dict[str, Any]:
    """Return a user whose plugin returns each status once, and then fails."""
    for number, status in enumerate(statuses, 1):
        credential = {"apiVersion": V1, "kind": "ExecCredential", "status": status}
        (directory / str(number)).write_text(json.dumps(credential))
    args = ["-c", f"cd {directory}; echo >>calls; cat $(grep -c '' calls)"]
    return {"exec": {"apiVersion": V1, "command": "sh", "args": args, "interactiveMode": "Never"}}


def certificate_status(file: Path) -> dict[str, str]:
    key = file.with_suffix(".key")
    return {"clientCertificateData": file.read_text(), "clientKeyData": key.read_text()}


async def kubectl_works(kubectl: Path, *files: Path) -> bool:
    environment = {**os.environ, "KUBECONFIG": os.pathsep.join(map(str, files))}
    argv = [kubectl, "get", "--raw", PROTECTED]
    return not (await anyio.run_process(argv, env=environment, check=False, stderr=None)).returncode


async def statuses(path: Path) -> tuple[int, int]:
    """Return the HTTP status that pawl and the prober get for a protected resource."""
    context = current_context(path)
    async with aclosing(KubeClient(path, "", 60.0)) as client:
        status, _ = await client.text(PROTECTED, context.cluster.server)
    with closing(Pool(ApiAccess(Login(context), context.cluster.server))) as pool:
        prober = ApiClient(pool, "api", fresh=False, deadline=60.0)
        return status, (await prober.request("get", HttpRequest("GET", PROTECTED))).record.status


def server_tls(certificate: Path) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, certificate.with_suffix(".key"))
    return context


@pytest.mark.parametrize("kind", ["http", "https", "socks5"])
async def test_proxy_url_is_used(kind: str, api: Api, kubectl: Path, tmp_path: Path) -> None:
    tls = server_tls(api.crt) if kind == "https" else None
    async with socks_proxy() if kind == "socks5" else proxy(tls) as (url, requests):
        path = variant(api.kubeconfig, tmp_path, proxy_url=url)
        assert await kubectl_works(kubectl, path)
        requests.clear()
        assert (await statuses(path), len(requests)) == ((200, 200), 2)


@pytest.mark.parametrize(("group", "status"), [("system:masters", 200), ("guests", 403)])
async def test_every_group_is_impersonated(
    group: str, status: int, api: Api, kubectl: Path, tmp_path: Path
) -> None:
    admin = yaml.safe_load(api.kubeconfig.read_text())["users"][0]["user"]
    path = variant(api.kubeconfig, tmp_path, admin | {"as": "ana", "as-groups": ["a", group, "z"]})
    assert await kubectl_works(kubectl, path) == (status == 200)
    assert await statuses(path) == (status, status)


async def test_rejected_plugin_certificate_is_replaced(
    api: Api, kubectl: Path, tmp_path: Path
) -> None:
    good = certificate_status(api.crt.with_name("admin.crt"))
    bad = certificate_status(Authority(tmp_path).issue("stranger")[0])
    path = variant(api.kubeconfig, tmp_path, plugin_user(tmp_path, good, bad, good, bad, good))
    assert await kubectl_works(kubectl, path)
    assert await statuses(path) == (200, 200)


@pytest.mark.parametrize("is_valid", [True, False])
async def test_prober_process_uses_pawls_login_and_reports_no_outage_without_one(
    is_valid: bool, api: Api, tmp_path: Path
) -> None:
    status = certificate_status(api.crt.with_name("admin.crt")) if is_valid else {"token": "old"}
    path = variant(api.kubeconfig, tmp_path, plugin_user(tmp_path, status))
    config = prober_config(api, idle_per_second=10)
    config = replace(config, api=replace(config.api, kubeconfig=str(path)))
    if not is_valid:
        config = replace(config, probes=replace(config.probes, timeout=5))
    handle = await asyncio.to_thread(process.start, config, tmp_path / "probes")

    def records(kind: Any) -> list[Any]:
        return [r for r in parse(handle.path.read_bytes().splitlines()) if isinstance(r, kind)]

    def has_note() -> bool:
        return any("not measured" in note.text for note in records(Note))

    try:
        async with asyncio.timeout(120):
            while not (records(Request) or has_note()):
                await asyncio.sleep(0.2)
    finally:
        assert process.stop(handle)
    assert all(request.ok for request in records(Request))
    assert has_note() != is_valid


async def test_files_are_merged(api: Api, kubectl: Path, tmp_path: Path) -> None:
    (empty := tmp_path / "empty").touch()
    (first := tmp_path / "first").write_text(
        "current-context: own\ncontexts: [{name: own, context: {cluster: t, user: t}}]\nusers:\n"
    )
    files = [empty, first, api.kubeconfig, variant(api.kubeconfig, tmp_path, {"token": "wrong"})]
    (merged := tmp_path / "merged").write_bytes(extract_context(files))
    assert await kubectl_works(kubectl, *files)
    assert await kubectl_works(kubectl, merged)
    assert await statuses(merged) == (200, 200)


def id_token(expires: int) -> str:
    claims = base64.urlsafe_b64encode(json.dumps({"exp": expires}).encode()).decode()
    return f"e30.{claims.rstrip('=')}.c2ln"


async def test_oidc_token_is_refreshed_once_and_shared_with_kubectl(
    kubectl: Path, tmp_path: Path
) -> None:
    async with fake_api(tmp_path, {PROTECTED: (200, {})}) as (server, source):
        issuer, fresh = f"https://127.0.0.1:{server.port}", id_token(2**33)
        discovery = {"token_endpoint": f"{issuer}/token"}
        server.routes["/.well-known/openid-configuration"] = (200, discovery)
        settings = {
            "idp-issuer-url": issuer,
            "idp-certificate-authority": str(tmp_path / "ca.crt"),
            "client-id": "kubernetes",
            "id-token": id_token(1),
            "refresh-token": "first",
        }
        path = variant(source, tmp_path, {"auth-provider": {"name": "oidc", "config": settings}})
        (copy := tmp_path / "copy").write_bytes(extract_context([path]))
        with pytest.raises(CredentialsUnavailable, match="HTTP 404"):
            await Login(current_context(copy)).credential()
        server.requests.clear()
        server.routes["/token"] = (200, {"id_token": fresh, "refresh_token": "second"})
        found = await asyncio.gather(*(Login(current_context(copy)).credential() for _ in "ab"))
        assert {credential.authorization for credential in found} == {f"Bearer {fresh}"}
        for file in (path, copy):
            assert await kubectl_works(kubectl, file)
            assert server.requests[-1].headers["authorization"] == f"Bearer {fresh}"
            assert "refresh-token: second" in file.read_text()
        assert server.paths().count("/token") == 1


@pytest.mark.parametrize(
    ("ca", "name", "is_trusted"),
    [
        ("root", "kubernetes", True),
        ("intermediate", "kubernetes", True),
        ("other", "kubernetes", False),
        ("root", "elsewhere", False),
    ],
)
async def test_ca_without_key_usage_is_verified(
    ca: str, name: str, is_trusted: bool, api: Api, kubectl: Path, tmp_path: Path
) -> None:
    issuers = {"root": "", "other": "", "intermediate": "root", "kubernetes": "intermediate"}
    for subject, issuer in issuers.items():
        command = (
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes "
            f"-subj /CN={subject} -addext subjectAltName=DNS:{subject} -keyout {subject}.key "
            f"-out {subject}.crt" + (f" -CA {issuer}.crt -CAkey {issuer}.key" if issuer else "")
        )
        subprocess.run(command.split(), cwd=tmp_path, check=True, capture_output=True)
    leaf, bundle = tmp_path / "kubernetes.crt", tmp_path / "bundle"
    leaf.write_text(leaf.read_text() + (tmp_path / "intermediate.crt").read_text())
    bundle.write_text("# Zürich\n" + (tmp_path / f"{ca}.crt").read_text())
    serve = FakeApi({PROTECTED: (200, {})}).serve
    with closing(await asyncio.start_server(serve, "127.0.0.1", 0, ssl=server_tls(leaf))) as server:
        port = server.sockets[0].getsockname()[1]
        cluster = {"certificate_authority": str(bundle), "tls_server_name": name}
        path = variant(api.kubeconfig, tmp_path, server=f"https://127.0.0.1:{port}", **cluster)
        assert await kubectl_works(kubectl, path) == is_trusted
        etcd = etcd_context(bundle, leaf, leaf.with_suffix(".key"))
        for tls in (current_context(path).tls(), etcd):
            connect = asyncio.open_connection("127.0.0.1", port, ssl=tls, server_hostname=name)
            if is_trusted:
                (await connect)[1].close()
            else:
                with pytest.raises(ssl.SSLCertVerificationError):
                    await connect
