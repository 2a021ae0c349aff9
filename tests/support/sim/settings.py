"""The versions and the pawl.yaml for command-line tests against a simulated cluster."""

from typing import Any

from pawl.core.model.settings.config import Config

OLD, NEW = "1.33.4", "1.34.2"


def settings_for(config: Config) -> dict[str, Any]:
    """Return the content of pawl.yaml for the configuration of a `SimCluster`."""
    settings: dict[str, Any] = {
        "cluster": config.cluster,
        "simulator": {"speed": 1000},
        "hosts": [{"name": h.name, "address": h.address, "roles": h.roles} for h in config.hosts],
        "groups": [
            {"name": g.name, "role": g.role, "asg": g.asg, "publish": ["publish", "{version}"]}
            for g in config.groups
        ],
        "layout": {"kind": config.layout.kind},
        "backup": {"directory": "backups"},
        "findings": {"skip": ["changelog"]},
        "policy": {
            "soak": {"etcd": 90, "control_plane": 60, "node": 10},
            "recovery_timeout": 60,
            "timeouts": {"eviction": 120, "daemonsets_ready": 60},
        },
        "ssh": {"key": "key", "known_hosts": "known_hosts"},
        "etcd": {"ca": "ca", "cert": "cert", "key": "key"},
    }
    if any(group.role == "etcd" for group in config.groups):
        settings["etcd"]["endpoints"] = [f"https://198.18.1.{i}:2379" for i in (1, 2, 3)]
    if config.api:
        settings["api"] = {"endpoint": config.api.endpoint, "kubeconfig": "admin.conf"}
    if config.load_balancer:
        settings["load_balancer"] = {"host": config.load_balancer.host}
    return settings
