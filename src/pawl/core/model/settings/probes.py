"""The section `probes` of pawl.yaml: the traffic that the prober sends."""

from typing import Annotated

from msgspec import Meta

from pawl.core.model.settings.section import Seconds, Section

MAX_ETCD_KEYS = 6
"""The maximum number of keys that the prober writes directly to etcd."""


class ServiceProbe(Section, frozen=True, kw_only=True):
    """A workload to which the prober sends HTTP requests, each on a new connection.

    Set either `urls`, which are requested in rotation, or `node_port`. With `node_port`, the prober
    acts like a cloud load balancer and spreads requests over the nodes that are Ready and accept
    new connections.
    """

    name: str
    """Name of the service in the report. Use the workload's name, so that the report can match
    failed requests with announced downtime."""
    urls: tuple[str, ...] = ()
    """URLs to request in rotation. HTTPS certificates must be trusted by the system that runs
    pawl."""
    node_port: Annotated[int, Meta(ge=0, le=65535)] = 0
    """NodePort of the service, or 0 if `urls` is used."""
    path: str = "/"
    """HTTP path to request on the NodePort."""


class ProbesConfig(Section, frozen=True, kw_only=True):
    """Request rates and time limits of the prober, which sends test traffic during a run."""

    services: tuple[ServiceProbe, ...] = ()
    """Workloads to probe."""
    api_per_second: Annotated[float, Meta(ge=0)] = 2.0
    """Kubernetes API requests per second on new connections. The prober sends the same number on
    persistent connections."""
    service_per_second: Annotated[float, Meta(ge=0)] = 2.0
    """Requests per second to each probed service."""
    etcd_writes_per_second: Annotated[float, Meta(ge=0)] = 5.0
    """etcd writes per second. 0 disables the test writes."""
    idle_per_second: Annotated[float, Meta(ge=1)] = 1.0
    """Upper limit for the API and etcd rates while nothing is changing, such as during a soak."""
    timeout: Seconds = 10.0
    """Time after which a probe request counts as failed."""
    baseline: Seconds = 10.0
    """How long to measure traffic before a run starts. The report compares the run with this
    baseline."""
    max_hours: Annotated[float, Meta(gt=0)] = 12.0
    """Hours after which the prober exits automatically."""

    def describe_load(self, api_probes: int = 2) -> tuple[str, ...]:
        """Return short phrases that state the prober's highest load, for the plan."""
        api, etcd = api_probes * self.api_per_second, self.etcd_writes_per_second
        services = f"{self.service_per_second:g} requests/s to each probed service"
        return (
            f"up to {api:g} API requests/s and {etcd:g} etcd writes/s ({MAX_ETCD_KEYS} keys)",
            *([services] if self.services else []),
            "no writes while the run is paused",
        )
