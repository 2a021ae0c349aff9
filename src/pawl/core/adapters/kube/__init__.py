"""Adapters for the Kubernetes API, which decode only the response fields that pawl uses."""

from pawl.core.adapters.kube.client import KubeClient
from pawl.core.adapters.kube.lease import ApiHolders, ApiLease
from pawl.core.adapters.kube.port import ApiKube
from pawl.core.adapters.kube.reader import KubeReader

__all__ = ["ApiHolders", "ApiKube", "ApiLease", "KubeClient", "KubeReader"]
