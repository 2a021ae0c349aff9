"""The `metrics` section of pawl.yaml: a Prometheus-compatible server and its metric checks."""

from typing import Annotated, Literal

from msgspec import Meta, field

from pawl.core.model.settings.section import (
    AccessFile,
    Duration,
    LocalFile,
    Seconds,
    SecretFile,
    Section,
)

Kind = Literal["compare", "trend", "limit"]
By = Literal["pod", "node", "cluster"]
Direction = Literal["up", "down", "both"]
Statistic = Literal["median", "mean"]
Unit = Literal["s", "bytes", "ratio", "cores", "1/s", "count"]


class MetricCheckConfig(Section, frozen=True, kw_only=True):
    """A metric check. Use the name of a built-in check to override its settings;
    omitted settings keep their defaults. A custom check requires `kind` and `query`. See
    docs/how-to/metric-checks.md for the effect of each threshold."""

    enabled: bool = True
    """Set to false to disable the check."""
    kind: Kind | None = None
    """`compare` compares upgraded nodes with old nodes, `trend` checks the growth over time, and
    `limit` checks a fixed threshold."""
    query: str | None = None
    """PromQL query. `$window` expands to the range for rate functions."""
    by: By | None = None
    """Whether the query returns a series per pod, per node or for the whole cluster. Series per
    pod need the labels `namespace` and `pod`, and series per node need the label `node`."""
    direction: Direction | None = None
    """Direction of change that counts as a regression."""
    ratio: Annotated[float, Meta(gt=0)] | None = None
    """Maximum allowed ratio of the metric on upgraded nodes to the metric on old nodes. For a
    `trend` check, the maximum growth per hour."""
    ratio_down: Annotated[float, Meta(gt=0)] | None = None
    """Like `ratio`, but for a decrease of the metric."""
    min_change: Annotated[float, Meta(ge=0)] | None = None
    """Differences smaller than this value, in the query's unit, never fail the check."""
    limit: float | None = None
    """Threshold of a `limit` check. The check fails if the metric crosses it twice in a row."""
    statistic: Statistic | None = None
    """Statistic of each series to compare."""
    spread: Annotated[float, Meta(gt=0)] | None = None
    """Expected variation between identical nodes, as a fraction of the median or mean."""
    unit: Unit | None = None
    """Unit in which the metric's values are displayed."""
    required: bool | None = None
    """Block the run if the query returns no data, even if the cluster has never reported the
    metric. Defaults to true for custom checks."""


class MetricsConfig(Section, frozen=True, kw_only=True):
    """A Prometheus-compatible server (Prometheus, Thanos, Mimir, VictoriaMetrics) that pawl queries
    for metric checks during a run and in `pawl verify`. pawl never writes to the server. Without
    this section, metric checks are disabled."""

    url: str
    """Base URL of the server without /api/v1, such as https://prometheus.shop.example:9090."""
    ca: AccessFile = ""
    """Path to the CA certificate of the metrics server. Defaults to the system trust store."""
    cert: AccessFile = ""
    """Path to a client certificate, if the metrics server requires one."""
    key: SecretFile = ""
    """Path to the private key of the client certificate."""
    token_file: SecretFile = ""
    """File that contains a bearer token. The token is reread for each request and sent only over
    HTTPS."""
    user: str = ""
    """User name for basic authentication."""
    password_file: SecretFile = ""
    """File that contains the password for basic authentication. The password is reread for each
    request and sent only over HTTPS."""
    tenant: str = ""
    """Tenant ID, sent in the X-Scope-OrgID header (Mimir, Cortex, Loki gateways)."""
    labels: dict[str, str] = field(default_factory=dict)
    """Labels that identify this cluster's series on a server shared by several clusters, such as
    {cluster: shop}. All queries and silences are restricted to these labels."""
    timeout: Annotated[Duration, Meta(gt=0)] = 30.0
    """Timeout for one query."""
    step: Annotated[Duration, Meta(ge=1)] = 15.0
    """Time between samples. Use the scrape interval or a multiple of it."""
    rate_window: Annotated[Duration, Meta(ge=1)] = 60.0
    """Value of `$window` in queries. Use four times the scrape interval."""
    warm_up: Annotated[Duration, Meta(ge=0)] = 120.0
    """Time after a pod starts during which its metrics are ignored. Checks of the kind `trend`
    ignore new pods for 2.5 times this duration."""
    placement: str = (
        "kube_pod_info unless on (namespace, pod) "
        '(kube_pod_status_phase{phase=~"Succeeded|Failed"} == 1)'
    )
    """PromQL query that maps pods to nodes. Its series must have the labels namespace, pod and
    node."""
    checks: dict[str, MetricCheckConfig] = field(default_factory=dict)
    """Custom metric checks and overrides of built-in ones, by name. See
    docs/how-to/metric-checks.md."""
    rules: tuple[LocalFile, ...] = ()
    """Files with Prometheus alerting rules to evaluate as metric checks. A rule's `for` duration
    applies only to alerts about workloads, and is limited to `warm_up`."""
    server_rules: bool = False
    """Also use the server's own alerting rules as metric checks. Pending alerts count as well as
    firing ones."""
    expected_alerts: tuple[str, ...] = ("Watchdog", "InfoInhibitor", "KubeVersionMismatch")
    """Alerts that are expected during an upgrade. KubeVersionMismatch, for example, fires in every
    upgrade."""
    alertmanager: str = ""
    """URL of an Alertmanager in which pawl silences a host's alerts while it upgrades that host.
    pawl uses the same CA and credentials as for the metrics server."""
    silenced_alerts: tuple[str, ...] = (
        "KubeNodeNotReady",
        "KubeNodeUnreachable",
        "KubeletDown",
        "TargetDown",
        "NodeDown",
        "etcdMembersDown",
    )
    """Alerts to silence. Each silence applies only to the host that is being upgraded."""
    silence_after: Seconds = 300.0
    """Time that a silence stays active after the host's upgrade. Use the longest time range that
    your alerting rules query."""
