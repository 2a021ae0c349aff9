"""No destructive call of a port bypasses the gate."""

import ast
import inspect
import re
from collections.abc import Iterator

import pytest

from pawl.core.ports import add_ons, balancer, etcd, groups, hooks, hosts, kube
from support.paths import ROOT
from support.sim.gate_sweep import CHANGES

PORTS = {
    "kube": (
        kube.Kube,
        "evict restart delete_node",
        "watch pods_on write_record read_record kubeadm_config add_kubeadm_flags cordon uncordon "
        "kubeadm_state set_kubeadm_version set_etcd_tag bind_cluster_admins "
        "set_scale_down taint untaint restart_denial forced_restarts lease_holders "
        "set_load_balancer_exclusion check_pod delete_pod_copies eviction_denial "
        "latest_warning replica_status cpu_utilization volumes_attached destinations",
    ),
    "hosts": (
        hosts.Hosts,
        "reboot renew_certificates",
        "claim postpone_recovery record_plan plan_status uptime component_log file_identity "
        "active_package_manager remove_staged watch_cordon has_v2_data restore_snapshot write_note "
        "has_program install_certificates change_times",
    ),
    "runtime": (
        hosts.Runtime,
        "stop",
        "stage checksums packaged_checksums capabilities has_image running_checksum flag_errors "
        "switch record_kubelet set_flags start recover signature_error",
    ),
    "etcd": (
        etcd.Etcd,
        "defragment remove_member",
        "sample_traffic "
        "revision connected_peers move_leader snapshot test_restore copy_snapshot snapshot_exists "
        "discard hashes downgrade users",
    ),
    "balancer": (balancer.Balancer, "drain remove", "members connection_count enable add"),
    "hooks": (hooks.Hooks, "run", ""),
    "add_ons": (
        add_ons.AddOns,
        "install apply_crds set_images unlock delete_proxy_pods",
        "read charts chart_metadata chart_crds is_established preview proxy_pods reverted_edits",
    ),
    "kubeadm": (
        hosts.Kubeadm,
        "upgrade write",
        "list_images pull_image restore_cri_socket set_package_minor preview differences "
        "overwritten restore_kubelet_files",
    ),
    "driver": (
        groups.GroupDriver,
        "publish retire stop",
        "describe hold restore surge console_output",
    ),
    "attachments": (groups.BalancedDriver, "deregister", "targets register"),
}
"""Each port with its destructive methods and its other methods, by the name that steps use."""
SOURCES = [
    p for d in ("steps", "drain", "engine") for p in (ROOT / "src/pawl/core" / d).rglob("*.py")
]


def ungated(node: ast.AST) -> Iterator[str]:
    """Yield the uses of destructive methods outside a block or a function that has a gate."""
    if isinstance(node, ast.AsyncWith) and "gate.destructive(" in ast.unparse(node.items[0]):
        return
    if isinstance(node, ast.AsyncFunctionDef) and ": Gate" in ast.unparse(node.args):
        return
    if isinstance(node, ast.Call) and "dry_run=True" in map(ast.unparse, node.keywords):
        return
    if isinstance(node, ast.Attribute) and getattr(node.value, "id", "") != "hooks":  # a module
        owner = node.value
        port = getattr(owner, "attr", getattr(owner, "id", "")).lstrip("_")
        port = "attachments" if ast.unparse(owner).startswith("_driver(") else port
        port = "driver" if isinstance(owner, ast.Subscript) else port
        if port in PORTS and node.attr in PORTS[port][1].split():
            yield ast.unparse(node)
    for child in ast.iter_child_nodes(node):
        yield from ungated(child)


@pytest.mark.parametrize("name", PORTS)
def test_every_port_method_is_classified(name: str) -> None:
    port, destructive, others = PORTS[name]
    methods = {n for n, _ in inspect.getmembers(port, inspect.iscoroutinefunction)}
    assert set(destructive.split()) == methods - set(others.split())


def test_every_destructive_call_is_gated() -> None:
    bypass = "async with ctx.effect('evict', name): await ctx.ports.kube.evict(pod)"
    assert list(ungated(ast.parse(bypass))) == ["ctx.ports.kube.evict"]
    assert [(p.name, use) for p in SOURCES for use in ungated(ast.parse(p.read_bytes()))] == []


def test_every_gated_action_is_swept_and_documented() -> None:
    code = "".join(p.read_text(encoding="utf-8") for p in SOURCES)
    names = set(re.findall(r'gate\.destructive\(\s*ctx,\s*"([\w-]+)"', code))
    page = (ROOT / "docs/explanation/safety.md").read_text(encoding="utf-8")
    assert names == {*CHANGES, "cancel-launch"}  # No healthy run cancels a launch.
    assert names == set(re.findall(r"^\| [^|]+\(`([\w-]+)`\) \|", page, re.MULTILINE))
