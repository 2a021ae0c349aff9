"""Accesses etcd through its JSON gateway over mutual TLS."""

from pawl.core.adapters.etcd.gateway import Gateway
from pawl.core.adapters.etcd.port import GatewayEtcd
from pawl.core.adapters.etcd.reader import EtcdReader

__all__ = ["EtcdReader", "Gateway", "GatewayEtcd"]
