"""The interfaces to one cluster's external systems, such as its hosts, etcd and the Kubernetes API,
that are needed to execute a plan.

`pawl.app.session.complete.Session` provides them for a real cluster. The simulator has its own.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Protocol

from pawl.core.engine.lease_watch import LeaseWatch
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Finding
from pawl.core.model.plan import Plan
from pawl.core.model.settings.config import Config
from pawl.core.model.waivers import Waiver
from pawl.core.ports.add_ons import AddOns
from pawl.core.ports.artifacts import Artifacts
from pawl.core.ports.balancer import Balancer
from pawl.core.ports.clock import Clock
from pawl.core.ports.cloud import CloudAccess
from pawl.core.ports.etcd import Etcd
from pawl.core.ports.groups import GroupDriver
from pawl.core.ports.hooks import Hooks
from pawl.core.ports.hosts import Hosts, Kubeadm, Runtime
from pawl.core.ports.journal import Journal
from pawl.core.ports.kube import Kube, LeaderLeases
from pawl.core.ports.kubespray import KubesprayInventory
from pawl.core.ports.observer import Observer
from pawl.core.ports.pod_network import PodNetwork
from pawl.core.ports.prober import Prober
from pawl.core.ports.templates import Templates
from pawl.core.ports.temporary_changes import TemporaryChanges
from pawl.core.ports.workloads import WorkloadReader
from pawl.core.verify.checks.monitor import MetricCheckSetup
from pawl.core.verify.checks.silencing import SilenceSetup


class ClusterPorts(Protocol):
    @property
    def config(self) -> Config: ...
    @property
    def path(self) -> Path:
        """Return the path of the configuration file, which is the base for its relative paths."""
        ...

    @property
    def waivers(self) -> tuple[Waiver, ...]:
        """Return the waivers of finding codes in the operator's waiver file."""
        ...

    async def rollback_findings(
        self, state: ClusterState, plan: Plan, *, rehearse: bool
    ) -> tuple[list[Finding], str]:
        """Return the findings for objects that need a newer minor version than a rollback's
        target, and the reason why a requested rehearsal was skipped or incomplete, or ""."""
        ...

    @property
    def clock(self) -> Clock: ...
    @property
    def journal(self) -> Journal: ...
    @property
    def observer(self) -> Observer: ...
    @property
    def hosts(self) -> Hosts: ...
    @property
    def runtime(self) -> Runtime: ...
    @property
    def kubeadm(self) -> Kubeadm | None:
        """Return the interface for running kubeadm, or None if the cluster was not created by
        kubeadm."""
        ...

    @property
    def kubespray(self) -> KubesprayInventory | None:
        """Return the Kubespray inventory, or None if pawl.yaml names none."""
        ...

    @property
    def etcd(self) -> Etcd: ...
    @property
    def kube(self) -> Kube: ...
    @property
    def add_ons(self) -> AddOns: ...
    @property
    def pod_network(self) -> PodNetwork: ...
    @property
    def hooks(self) -> Hooks: ...
    @property
    def holders(self) -> LeaderLeases: ...
    @property
    def temporary_changes(self) -> TemporaryChanges: ...
    @property
    def workloads(self) -> WorkloadReader: ...
    @property
    def lease(self) -> LeaseWatch: ...
    @property
    def balancer(self) -> Balancer | None: ...
    @property
    def groups(self) -> Mapping[str, GroupDriver]: ...
    @property
    def cloud(self) -> CloudAccess | None: ...
    @property
    def templates(self) -> Templates | None: ...
    @property
    def artifacts(self) -> Artifacts: ...
    @property
    def health_checks(self) -> MetricCheckSetup | None:
        """Return the setup of the metric-based health checks, or None if no metrics server is
        configured or the checks are disabled."""
        ...

    @property
    def prober(self) -> Prober | None:
        """Return the prober, which measures the cluster's availability with test requests, or None
        if the cluster is simulated and cannot be probed."""
        ...

    @property
    def silencing(self) -> SilenceSetup | None:
        """Return the alert silencing setup, or None if no Alertmanager is configured."""
        ...
