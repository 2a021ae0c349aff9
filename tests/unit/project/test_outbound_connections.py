"""Every connection follows docs/reference/proxies.md, which lists the exceptions below."""

import re
from collections import Counter

import pytest

from support.calls import called_names
from support.paths import ROOT

SOURCE = ROOT / "src/pawl"
CONNECTOR = re.compile(
    r"(httpx2?|requests)\.(\w*Client|Session|\w*HTTPTransport|request|stream|get|head|post|put|patch|delete)"
    r"|(httpcore2?|urllib3|aiohttp|grpc|websockets|ftplib|urllib\.request)\..*"
    r"|http\.client\.\w*Connection|smtplib\.SMTP(_SSL)?|boto3\.\w+|socket\.socket"
    r"|(asyncssh|psycopg)\.(.*\.)?connect|.*\.(open_connection|create_connection|connect_tcp)"
    # pawl's own direct clients
    r"|pawl\..*\.(keepalive_transport|Http[12]Connection\.open)"
)
CLUSTER, LOCAL = "the cluster's own hosts, directly or over SSH", "stays on the workstation"
KUBECONFIG, NOT_HTTP = "uses `Context.proxy`", "not HTTP"
EXCEPTIONS = {
    "app/discovery/read.py": (1, KUBECONFIG),
    "check/adapters/notify/email.py": (2, NOT_HTTP),
    "core/adapters/etcd/gateway.py": (3, CLUSTER),
    "core/adapters/hosts/forwarded.py": (1, CLUSTER),
    "core/adapters/hosts/login.py": (1, NOT_HTTP),
    "core/adapters/hosts/tunnels.py": (3, CLUSTER),
    "core/adapters/kube/client.py": (1, KUBECONFIG),
    "core/adapters/kube/transport.py": (1, KUBECONFIG),
    "core/adapters/transports.py": (1, "implements keepalive_transport"),
    "core/kubeconfig/http_clients.py": (4, "implements the rule"),
    "core/verify/prober/apiclient.py": (1, KUBECONFIG),
    "core/verify/prober/control.py": (1, LOCAL),
    "core/verify/prober/etcdclient.py": (1, CLUSTER),
    "core/verify/prober/http1.py": (1, "implements Http1Connection"),
    "core/verify/prober/http2.py": (1, "implements Http2Connection"),
    "core/verify/prober/proxy.py": (1, "connects to the proxy"),
    "core/verify/prober/services.py": (1, "NodePorts, and URLs that have no proxy"),
    "infra/aws/session.py": (1, "the AWS SDK reads the same variables"),
    "postgres/database.py": (2, NOT_HTTP),
    "rehearsal/client.py": (2, LOCAL),
    "rehearsal/isolation.py": (3, LOCAL),
}
"""The number of other clients in each module, and why they need no `http_client`."""
HOST_CLIENT = re.compile(r"(?<!-v )\b(curl -|wget -|ctr .*\bpull|docker pull|apt-get |dnf |yum )")
HOST_EXCEPTIONS = {
    "containerd.sh": (1, "containerd's socket, without a proxy"),
    "crictl.sh": (1, "the proxy of containerd"),
    "download.sh": (2, "the proxy of the package manager"),
    "guard.sh": (1, "the cluster's API, without a proxy"),
    "reject_until_authorizing.sh": (1, "the local API server, without a proxy"),
    "stored.sh": (1, "dnf reads only its cache"),
    "verify_apt_index.sh": (1, "apt reads only a local directory"),
}


def clients(code: str) -> list[str]:
    return [name for name, _ in called_names(code) if CONNECTOR.fullmatch(name)]


@pytest.mark.parametrize(
    "code",
    [
        "import httpx2; httpx2.AsyncClient()",
        "from httpx2 import get as read; read(url)",
        "import urllib.request; urllib.request.urlopen(url)",
        "import httpx2\nclass Mine(httpx2.Client): ...",
        "asyncio.get_running_loop().create_connection(Protocol, host, port)",
        "from pawl.core.adapters.transports import keepalive_transport; keepalive_transport(tls)",
    ],
)
def test_client_that_selects_its_own_route_is_detected(code: str) -> None:
    assert clients(code)


def test_every_client_on_the_workstation_follows_the_proxy_rule() -> None:
    """To fix a failure, use a client from `pawl.core.kubeconfig.http_clients`."""
    found = {}
    for path in SOURCE.rglob("*.py"):
        if names := clients(path.read_text("utf-8")):
            found[str(path.relative_to(SOURCE))] = len(names)
    assert found == {module: count for module, (count, _) in EXCEPTIONS.items()}


def test_every_client_on_a_host_has_a_documented_proxy() -> None:
    found = Counter(
        path.name
        for path in SOURCE.rglob("*.sh")
        for line in path.read_text("utf-8").splitlines()
        if HOST_CLIENT.search(re.sub(r'(^|\s)#.*|echo ".*"', "", line))
    )
    assert found == {script: count for script, (count, _) in HOST_EXCEPTIONS.items()}
