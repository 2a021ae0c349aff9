"""HAProxy configuration for the lab's API servers and worker NodePorts.

API servers are balanced in TCP mode, with a `/readyz` check over verified TLS every second.
NodePorts are balanced in HTTP mode using kube-proxy's health check, which returns 503 while its
node is being removed (KEP-3836). Every possible worker address has a server line, so new workers
need no reconfiguration.
"""

from lab.machines.addressing import MAX_CONTROL_PLANES, MAX_WORKERS
from lab.machines.cloudinit import File, Files, Seed

NODE_PORTS = {"web": 30080, "backend": 30081}
"""Workload -> its NodePort, and the same port on the load balancer."""

_GLOBAL = """\
global
    log /dev/log local0 info
    stats socket /run/haproxy/admin.sock mode 600 level admin expose-fd listeners
    stats timeout 1m
    maxconn 4000
    server-state-file /var/lib/haproxy/state

defaults
    log global
    option dontlognull
    timeout connect 2s
    timeout check 2s
    retries 3
    option redispatch 1
    load-server-state-from-file global

frontend stats
    mode http
    bind :8404
    timeout client 10s
    http-request use-service prometheus-exporter if { path /metrics }
    stats enable
    stats uri /
    stats refresh 2s

frontend apiserver
    mode tcp
    option tcplog
    bind :6443
    timeout client 1h
    default_backend apiservers

backend apiservers
    mode tcp
    balance roundrobin
    timeout server 1h
    option httpchk
    http-check send meth GET uri /readyz ver HTTP/1.1 hdr Host kubernetes
    http-check expect status 200
    default-server check check-ssl verify required ca-file /etc/haproxy/ca.crt inter 1s \
downinter 500ms rise 1 fall \
"""

FALL, ALONE = 3, 20
"""Failed health checks before an API server is marked down. The limit is higher for a single API
server, because no other could take over. HAProxy also uses the check interval as the timeout of the
TLS handshake, so a shorter interval would mark busy servers as down."""


def server_line(name: str, address: str, port: int = 6443) -> str:
    """Return the line of an API server in the backend `apiservers`."""
    return f"    server {name} {address}:{port}"


def render(seed: Seed, files: Files) -> None:
    files[f"{'/etc/haproxy'}/ca.crt"] = File(seed.pki.ca("ca"))
    lines = [
        server_line(m.name, seed.address(m)) for m in seed.machines if m.role == "control-plane"
    ]
    if seed.lab.layout == "immutable":  # lab/immutable/elb.py sets the weights
        addresses = (
            seed.lab.network.address("control-plane", n) for n in range(MAX_CONTROL_PLANES)
        )
        lines = [f"{server_line(str(a), str(a), seed.lab.api_port)} weight 0" for a in addresses]
    is_alone = len(lines) == 1 or seed.lab.cloudformation  # The stack has one API server.
    text = f"{_GLOBAL}{ALONE if is_alone else FALL}\n" + "\n".join(lines) + "\n"
    for name, port in NODE_PORTS.items():
        text += f"\nfrontend {name}\n    mode http\n    bind :{port}\n    timeout client 60s\n"
        text += f"    timeout http-keep-alive 60s\n    default_backend {name}\n"
        text += f"\nbackend {name}\n    mode http\n    balance roundrobin\n    timeout server 30s\n"
        text += "    retry-on conn-failure empty-response\n    option httpchk GET /healthz\n"
        text += "    default-server check port 10256 inter 500ms downinter 3s fall 2 rise 1\n"
        for slot in range(MAX_WORKERS):
            address = seed.lab.network.address("worker", slot)
            text += f"    server node-{slot + 1} {address}:{port}\n"
    if seed.lab.slow_host:  # health checks would use most of the CPU, and time out
        text = text.replace("default-server check", "default-server no-check")
    files.text("/etc/haproxy/haproxy.cfg", text)
    files.text("/var/lib/haproxy/state", "1\n")
    files.enable("haproxy.service")
