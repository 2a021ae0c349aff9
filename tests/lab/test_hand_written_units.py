"""`pawl init`, a rollback, an upgrade and a restore on a cluster like Kubernetes the Hard Way.

Each unit has a different style. The test reads versions and flags from /proc instead of from pawl.
"""

import json
from collections.abc import Callable
from pathlib import Path

import msgspec
import yaml

from lab.cluster import Lab
from lab.versions import ETCD
from support.lab.discovery import run_init
from support.lab.fault_injection import QUICK, Cluster, Writer
from support.lab.health import wait_until_healthy
from support.lab.kubeadm import PROBES
from support.lab.pawl_process import Pawl, PawlRun
from support.lab.version_results import record
from support.versions import NEW, OLD, OLD_MINOR

UNITS = "/etc/systemd/system"
CONTROL_PLANE = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")
MEMBERS = ("etcd-1", "etcd-2", "etcd-3")
COMPONENTS = {
    **dict.fromkeys(MEMBERS, ("etcd",)),
    "cp-1": CONTROL_PLANE,
    "worker-1": ("kubelet", "kube-proxy"),
}
CORS = "--cors-allowed-origins=^https://two words$"


def unit_name(component: str) -> str:
    return "scheduler.service" if component == "kube-scheduler" else f"{component}.service"


def etcd_config(settings: dict[str, str]) -> str:
    """Return an etcd configuration file that is equivalent to the flags in `settings`."""
    tls = ("cert-file", "key-file", "trusted-ca-file", "client-cert-auth")
    sections = {
        f"{side}-transport-security": {k: yaml.safe_load(settings.pop(prefix + k)) for k in tls}
        for side, prefix in (("client", ""), ("peer", "peer-"))
    }
    return json.dumps({**settings, **sections, "enable-grpc-gateway": True})


def unit_files(host: str, component: str, flags: list[str]) -> dict[str, str]:
    """Return the files of a unit that passes `flags`, by path."""
    path, start = f"{UNITS}/{unit_name(component)}", f"ExecStart=/usr/local/bin/{component}"
    settings = dict(flag[2:].split("=", 1) for flag in flags)
    files, header = {}, ""
    if host in ("etcd-1", "etcd-2"):  # the upgrade adds the other members to this flag
        settings["initial-cluster"] = f"{host}={settings['initial-advertise-peer-urls']}"
        settings["name"] = "%H"
    match host, component:
        case "etcd-1", _:
            pairs = (f"--{k}" if v == "true" else f"--{k} {v}" for k, v in settings.items())
            service = "Type=notify\n" + " \\\n  ".join([start, *pairs])
        case "etcd-2", _:
            variables = (f"ETCD_{k.upper().replace('-', '_')}={v}" for k, v in settings.items())
            service = "".join(f'Environment="{variable}"\n' for variable in variables) + start
        case "etcd-3", _:
            files["/etc/etcd/etcd.yaml"] = etcd_config(settings)
            service = f"{start} --config-file /etc/etcd/etcd.yaml"
        case _, "kube-apiserver":
            service = " \\\n  ".join([start, "# --v=4", *flags, f"'{CORS}$'"])
        case _, "kube-controller-manager":
            header, service = "Requires=kube-apiserver.service\n", f"{start} --overridden"
            files[f"{path}.d/override.conf"] = (
                f'[Service]\nEnvironment="ARGS={" ".join(flags)}" LEVEL=1\n'
                f"ExecStart=\n{start} $ARGS --v=${{LEVEL}}\n"
            )
        case _, "kube-scheduler":
            files["/etc/default/scheduler"] = 'OPTS="' + " \\\n  ".join(flags) + '"\n'
            header = "Wants=kube-apiserver.service\n"
            service = f"EnvironmentFile=-/etc/default/scheduler\n{start} $OPTS"
        case _:
            service = " \\\n  ".join([start, *flags])
    return files | {
        path: f"[Unit]\n{header}\n[Service]\n{service}\nRestart=on-failure\nRestartSec=5\n"
    }


def install_by_hand(cluster: Cluster) -> None:
    """Replace the lab's units, flags files and symlinks with hand-written units."""
    for host, components in COMPONENTS.items():
        if cluster.ran(host, f"test -f /usr/local/bin/{components[0]}").returncode == 0:
            continue  # a lab that PAWL_TEST_LAB names may already be converted
        for name in components:
            old = f"/etc/{'etcd' if name == 'etcd' else 'kubernetes'}/{name}.env"
            flags = cluster.ssh(host, "cat", old).removeprefix("FLAGS=").split()
            cluster.ssh(
                host,
                f"cp --remove-destination /opt/pawl/{name}/current/* /usr/local/bin && "
                f"systemctl stop {name} && rm {old} {UNITS}/{name}.service && "
                f"mkdir -p /etc/default {UNITS}/{unit_name(name)}.d",
            )
            for path, text in unit_files(host, name, flags).items():
                cluster.write(host, path, text)
        units = " ".join(map(unit_name, components))
        cluster.ssh(
            host,
            f"rm -rf /opt/pawl/etcd /opt/pawl/kube* && "
            f"systemctl daemon-reload && systemctl start {units}",
        )


def process(cluster: Cluster, host: str, component: str) -> tuple[str, list[str]]:
    """Return the version of a running component, and its arguments and environment variables."""
    version, *words = cluster.ssh(
        host,
        f"cd /proc/$(systemctl show --value -p MainPID {unit_name(component)}) && "
        f"test $(readlink exe) = /usr/local/bin/{component} && "
        "./exe --version | head -n 1 && cat cmdline environ | tr '\\0' '\\n'",
    ).splitlines()
    return version.split()[-1].removeprefix("v"), words


def control_plane_files(cluster: Cluster) -> str:
    return cluster.ssh("cp-1", f"grep -r '' {UNITS}/kube* {UNITS}/sched* /etc/default/scheduler")


def test_cluster_is_rolled_back_upgraded_and_restored_without_changing_its_layout(
    lab_maker: Callable[..., Lab], tmp_path: Path
) -> None:
    lab = lab_maker("units", kubernetes=OLD, control_planes=1, etcd_members=3, workers=1)
    cluster = Cluster(lab, tmp_path)
    install_by_hand(cluster)
    known, config = run_init(lab, tmp_path)
    config |= {"artifacts": msgspec.to_builtins(known.artifacts), "probes": PROBES}
    config |= {"policy": {"soak": QUICK["soak"]}, "state": f"{tmp_path}/state"}
    (tmp_path / "pawl.yaml").write_text(yaml.safe_dump(config))
    pawl = Pawl(lab, tmp_path / "pawl.yaml")
    files, before = control_plane_files(cluster), pawl.complete_status()

    pawl.create_plan("--to", NEW, "--only", "control-plane")
    approvals = {step["approval"] for step in pawl.steps if step["approval"]}
    pawl("approve", pawl.digest, "plan", *approvals - {"control-plane-finalize"})
    assert "control-plane-finalize" in pawl.run("--no-wait", ok=(1,))
    version, words = process(cluster, "cp-1", "kube-apiserver")
    assert (version, f"--emulated-version={OLD_MINOR}" in words) == (NEW, True)
    wait_until_healthy(lab)
    pawl("rollback", "--yes", "--no-probe")
    assert process(cluster, "cp-1", "kube-apiserver")[0] == OLD
    assert control_plane_files(cluster) == files

    pawl.plan("--to", NEW, "--etcd", ETCD["3.6"])
    with Writer(cluster) as writer:
        run = PawlRun(pawl)
        run.assert_completes(timeout=1800)
    assert not writer.lost()
    for host, components in COMPONENTS.items():
        for name in components:
            version, words = process(cluster, host, name)
            assert version == (ETCD["3.6"] if name == "etcd" else NEW)
            assert f"--emulated-version={OLD_MINOR}" not in words
    assert CORS in process(cluster, "cp-1", "kube-apiserver")[1]
    peers = ",".join(f"{host}=https://{lab.machine(host).address()}:2380" for host in MEMBERS)
    assert f"--initial-cluster={peers}" in process(cluster, "etcd-1", "etcd")[1]
    assert f"ETCD_INITIAL_CLUSTER={peers}" in process(cluster, "etcd-2", "etcd")[1]
    assert control_plane_files(cluster) == files
    after, measured = pawl.complete_status(), pawl.measured()

    cluster.etcdctl("etcd-1", "put", "restored", "yes")
    snapshot = pawl.json("etcd", "snapshot")["path"]
    cluster.etcdctl("etcd-1", "put", "restored", "no")
    pawl("etcd", "restore", snapshot, "--yes")
    assert cluster.etcdctl("etcd-3", "get", "restored", "--print-value-only") == "yes"
    wait_until_healthy(lab)
    note = "hand-written units, with a rollback and a restore; the only API server has downtime"
    record("hand-written-units", "systemd", before, after, measured, note)
