"""Starts one version of the control plane in the sandbox, and checks that it works."""

import re
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from pathlib import Path

import msgspec

from pawl.core.model.json_input import decode_json
from pawl.rehearsal.client import Client
from pawl.rehearsal.configuration import configure
from pawl.rehearsal.denials import denied_by
from pawl.rehearsal.inputs import Component
from pawl.rehearsal.objects import (
    API_SERVER,
    CANARY_NAMESPACE,
    CONTROLLER_MANAGER,
    SCHEDULER,
    Json,
    Key,
    Outcome,
    Write,
    field,
)
from pawl.rehearsal.processes import ComponentFailure, Processes
from pawl.rehearsal.waiting import polls

QUIET_SECONDS = 4.0
"""The time without a write after which the controllers are considered to have finished."""
SETTLE_TIMEOUT_SECONDS = 120.0
_FAILED_CHECK = re.compile(rb"^\[-\]([\w/.-]+) failed", re.MULTILINE)


class AuditLog:
    """Summarizes the writes of the control plane components, from one API server's audit log."""

    def __init__(self) -> None:
        self.accepted: Counter[Write] = Counter()
        self.deleted_by: dict[Key, str] = {}
        self.rejected: Counter[Write] = Counter()
        self.denied_by: dict[Write, str] = {}

    def read(self, lines: Iterable[bytes]) -> None:
        """Record each audit event until the log ends."""
        for line in lines:
            try:
                event = decode_json(line, Json)
            except msgspec.DecodeError:
                continue
            target, status = event.get("objectRef"), field(event, "responseStatus", "code")
            if not target or not status or target.get("resource", "").endswith("reviews"):
                continue
            resource = f"{target.get('resource')}.{target.get('apiGroup', '')}".rstrip(".")
            user = (field(event, "user", "username") or "").rpartition(":")[2]
            write = Write(user, event["verb"], resource)
            if status in (400, 403, 422):
                self.rejected[write] += 1
                self.denied_by[write] = denied_by(event["responseStatus"])
            elif status < 300 and target.get("subresource") not in ("status", "token"):
                self.accepted[write] += 1
                if write.verb == "delete":
                    key = Key(resource, target.get("namespace", ""), target.get("name", ""))
                    self.deleted_by.setdefault(key, user)


class SandboxControlPlane:
    """The API server, controller manager and scheduler in the sandbox.

    Attributes:
        replaced_flags: The flags that differed from production so far, as "component --flag".
        omitted: Descriptions of the settings that the sandbox could not reproduce.
    """

    def __init__(self, processes: Processes, binaries: Mapping[str, str]) -> None:
        self.api = Client()
        self.audit = AuditLog()
        self.replaced_flags: set[str] = set()
        self.omitted: set[str] = set()
        self._processes = processes
        self._binaries = binaries
        self._canaries = 0
        self._has_bound_canary = False

    def start(
        self, name: str, component: Component, disabled_plugins: Collection[str] = ()
    ) -> None:
        """Start a component with the cluster's own flags and configuration files."""
        configuration = configure(name, component, disabled_plugins)
        for path, content in configuration.files.items():
            Path(path).write_bytes(content)
        if not disabled_plugins:
            self.replaced_flags |= {f"{name} {flag}" for flag in configuration.replaced}
        self.omitted |= configuration.omitted
        if name == API_SERVER:
            self.audit = AuditLog()
        read_output = self.audit.read if name == API_SERVER else None
        binary = self._binaries[component.binary]
        self._processes.start(name, binary, configuration.flags, read_output)

    def stop(self) -> None:
        """Stop all three components."""
        self._processes.stop(SCHEDULER, CONTROLLER_MANAGER, API_SERVER)

    def wait_until_ready(self) -> None:
        """Wait until the API server is ready, or raise `ComponentFailure`."""
        failed_checks: list[bytes] = []

        def is_ready() -> bool:
            response = self.api.send_once("GET", "/readyz")
            if response.status:
                failed_checks[:] = _FAILED_CHECK.findall(response.body.get("text", b""))
            return response.is_success

        try:
            self._processes.wait_for(API_SERVER, "become ready", is_ready)
        except ComponentFailure as failure:
            names = b", ".join(failed_checks).decode()
            detail = f" (failed readiness checks: {names})" if names else ""
            raise ComponentFailure(failure.component, failure.problem + detail) from failure

    def run_canary(self) -> None:
        """Check that the pods of a new Deployment and a new StatefulSet are created, scheduled and
        garbage collected, or raise `ComponentFailure`.

        Controllers that never start working leave the API server ready and write nothing. Each
        controller handles the new workloads, including a DaemonSet, after the existing ones.
        """
        self._canaries += 1
        name = f"canary-{self._canaries}"
        base = f"/apis/apps/v1/namespaces/{CANARY_NAMESPACE}"
        urls = [f"{base}/{each}" for each in ("deployments", "statefulsets", "daemonsets")]

        def pods() -> list[Json] | None:
            url = f"/api/v1/namespaces/{CANARY_NAMESPACE}/pods?labelSelector=canary%3D{name}"
            return self.api.send_once("GET", url).body.get("items")

        def are_created() -> bool:
            daemon_set = self.api.send_once("GET", f"{urls[-1]}/{name}").body
            return len(pods() or ()) == 2 and bool(
                field(daemon_set, "status", "observedGeneration")
            )

        def is_scheduled(pod: Json) -> bool:
            # If the cluster has no free node, marking the pod as unschedulable is correct.
            is_rejected = field(pod, "status", "conditions") and not self._has_bound_canary
            return bool(pod["spec"].get("nodeName") or is_rejected)

        for url in urls:
            response = self.api.send("POST", url, _canary(name, url.rpartition("/")[2]))
            if not response.is_success:
                self._processes.check()
                cause = Outcome(response.status, denied_by=denied_by(response.body)).cause
                raise ComponentFailure(API_SERVER, f"rejected a test workload ({cause})")
        wait_for = self._processes.wait_for
        wait_for(CONTROLLER_MANAGER, "create test pods", are_created)
        wait_for(SCHEDULER, "schedule test pods", lambda: all(map(is_scheduled, pods() or ())))
        self._has_bound_canary = all(pod["spec"].get("nodeName") for pod in pods() or ())
        for url in urls:
            self.api.send("DELETE", f"{url}/{name}")
        wait_for(CONTROLLER_MANAGER, "garbage collect test pods", lambda: pods() == [])

    def settle(self, ignored: Collection[Write]) -> frozenset[Write]:
        """Wait until the controllers stop writing, apart from the `ignored` writes.

        Returns:
            The writes that were still continuing at the timeout, if there was one.
        """
        counts: dict[Write, int] = {}
        last_seen: dict[Write, float] = {}
        for now in polls(SETTLE_TIMEOUT_SECONDS):
            self._processes.check()
            previous, counts = counts, dict(self.audit.accepted)
            last_seen |= {write: now for write, _ in counts.items() - previous.items()}
            recent = {write for write, at in last_seen.items() if now - at < QUIET_SECONDS}
            recent -= set(ignored)
            if now > QUIET_SECONDS and not recent:
                break
        return frozenset(recent)


def _canary(name: str, resource: str) -> Json:
    labels = {"canary": name, "resource": resource}
    pod = {
        "containers": [{"name": "canary", "image": "registry.invalid/canary:1"}],
        "tolerations": [{"operator": "Exists"}],
        "terminationGracePeriodSeconds": 0,
        "nodeSelector": {CANARY_NAMESPACE: "no-node"} if resource == "daemonsets" else {},
    }
    template = {"metadata": {"labels": labels}, "spec": pod}
    spec = {"selector": {"matchLabels": labels}, "template": template}
    return {"metadata": {"name": name}, "spec": spec}
