"""Adapters for the Kubernetes API, which decode only the response fields that pawl uses."""

from pawl.adapters.kube.client import KubeClient
from pawl.adapters.kube.lease import ApiHolders, ApiLease
from pawl.adapters.kube.port import ApiKube
from pawl.adapters.kube.reader import KubeReader

__all__ = ["ApiHolders", "ApiKube", "ApiLease", "KubeClient", "KubeReader"]
