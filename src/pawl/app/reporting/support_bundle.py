"""Collect redacted diagnostics about a cluster and one run, even if the cluster is down."""

import io
import platform
import tarfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import quote

import anyio
import msgspec

from pawl.app.cluster import Cluster
from pawl.app.reporting.report import report_on
from pawl.app.runs.selection import run_or_latest
from pawl.core.engine.concurrent import gather
from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.pawl_version import __version__
from pawl.core.model.redaction import redact, redact_document
from pawl.core.model.settings.layout import COMPONENTS
from pawl.core.model.text import escape_controls, single_line
from pawl.core.report import markdown
from pawl.output.logs import DIRECTORY, log_path

DEADLINE_SECONDS = 60.0
"""Deadline for reading the cluster state, and for reading the logs of each host."""
MAX_HOSTS = 20
RECENT_LOGS = 3
"""Number of most recent debug logs that a support bundle always includes, because they may belong
to a rollback or a refused run."""


class SupportBundle:
    """The files of a support bundle, and one message for each part that could not be collected."""

    def __init__(self) -> None:
        self.files: dict[str, str] = {}
        self.errors: list[str] = []

    def add_text(self, name: str, text: str) -> None:
        self.files[name] = escape_controls(redact(text))

    def add_json(self, name: str, value: object) -> None:
        self.files[name] = msgspec.json.format(_redacted_json(value)) + "\n"

    @contextmanager
    def optional(self, part: str) -> Iterator[None]:
        """Record any exception in the block and continue, so that a bug cannot break the bundle."""
        try:
            yield
        except Exception as error:
            self.errors.append(single_line(redact(f"{part}: {str(error) or type(error).__name__}")))

    def archive(self, now: float) -> bytes:
        """Return the bundle as a gzip-compressed tar archive with the timestamp `now`."""
        files = {**self.files, "errors.txt": "".join(f"{error}\n" for error in self.errors)}
        buffer = io.BytesIO()
        with tarfile.open(fileobj=buffer, mode="w:gz") as tar:
            for name, text in sorted(files.items()):
                data, info = text.encode(), tarfile.TarInfo(f"pawl-support/{name}")
                info.size, info.mode, info.mtime = len(data), 0o600, int(now)
                tar.addfile(info, io.BytesIO(data))
        return buffer.getvalue()


def _redacted_json(value: object) -> str:
    return msgspec.json.encode(redact_document(msgspec.to_builtins(value))).decode()


async def collect(cluster: Cluster, run: str = "", *, offline: bool = False) -> SupportBundle:
    """Collect a support bundle. Snapshots, keys and kubeconfig files are never included.

    Args:
        cluster: The cluster to describe.
        run: The ID of a run. Defaults to the newest run.
        offline: Whether to skip the cluster state and the component logs.
    """
    bundle = SupportBundle()
    versions = f"pawl {__version__}\nPython {platform.python_version()}\n{platform.platform()}\n"
    bundle.add_text("version.txt", versions)
    bundle.add_json("config.json", cluster.config)
    with bundle.optional("journal"):
        if run or cluster.journal.runs():
            run = run_or_latest(cluster.journal, run)
            _add_run(bundle, cluster, run)
        elif plans := cluster.journal.plans():
            bundle.add_json("plan.json", cluster.journal.plan(plans[0], past=True))
    with bundle.optional("debug logs"):
        _add_debug_logs(bundle, Path(cluster.config.state), run)
    if not offline:
        await _add_live_data(bundle, cluster)
    return bundle


def _add_run(bundle: SupportBundle, cluster: Cluster, run: str) -> None:
    events = cluster.journal.events(run)
    bundle.files["events.jsonl"] = "".join(f"{_redacted_json(e)}\n" for e in events)
    with bundle.optional("plan"):
        digest = read_run_state(cluster.journal, run).plan
        bundle.add_json("plan.json", cluster.journal.plan(digest, past=True))
    with bundle.optional("report"):
        # Markdown escapes would hide secrets from the patterns, so redact before rendering.
        report = report_on(cluster, run)
        redacted = msgspec.convert(redact_document(msgspec.to_builtins(report)), type(report))
        bundle.files["report.md"] = markdown.render(redacted)


def _add_debug_logs(bundle: SupportBundle, state: Path, run: str) -> None:
    """Add debug logs and their rotated files, which were redacted when they were written."""
    files = [p for p in (state / DIRECTORY).glob("*.log*") if p.is_file() and not p.is_symlink()]
    logs = sorted((p for p in files if p.suffix == ".log"), key=lambda p: p.stat().st_mtime)
    names = tuple(p.name for p in (*logs[-RECENT_LOGS:], log_path(state, run)))
    for path in files:
        if path.name.startswith(names):
            bundle.files[f"logs/{path.name}"] = path.read_text("utf-8", errors="replace")


async def _add_live_data(bundle: SupportBundle, cluster: Cluster) -> None:
    state: ClusterState | None = None
    with bundle.optional("status"), anyio.fail_after(DEADLINE_SECONDS):
        state = await cluster.observer.observe()
        bundle.add_json("status.json", state)
    components = _components_by_host(cluster, state)

    async def add_logs(host: str) -> None:
        with bundle.optional(f"logs of {host}"), anyio.fail_after(DEADLINE_SECONDS):
            for component in components[host]:
                if text := await cluster.hosts.component_log(host, component):
                    bundle.add_text(f"hosts/{quote(host, safe='')}.{component}.log", text)
                elif state and state.installed(host, component).state not in ("up", ""):
                    bundle.errors.append(f"log of {component} on {host}: it is empty or missing")

    await gather(add_logs, list(components)[:MAX_HOSTS])
    if len(components) > MAX_HOSTS:
        bundle.errors.append(f"component logs: limited to {MAX_HOSTS} of {len(components)} hosts")


def _components_by_host(cluster: Cluster, state: ClusterState | None) -> dict[str, list[str]]:
    """Return the names of the cluster components on each host. Unhealthy hosts are listed first and
    healthy workers last."""
    if state is None:
        return {host.name: list(COMPONENTS) for host in cluster.config.hosts}
    not_ready = {node.host for node in state.nodes if not node.ready}
    hosts = sorted(
        (host for host in state.hosts if host.ssh),
        key=lambda host: (
            not host.reachable,
            host.name not in not_ready and all(it.state in ("up", "") for it in host.installed),
            "worker" in host.roles,
        ),
    )
    return {
        host.name: [name for name in COMPONENTS if host.component(name).state or not host.reachable]
        for host in hosts
    }
