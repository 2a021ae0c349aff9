"""Distinguishes the manifest flags that a real kubeadm writes from manual edits."""

import os
import subprocess
from pathlib import Path

import pytest
import yaml

from pawl.app.check.kubeadm_config import parse_config
from pawl.core.adapters.hosts.runtimes.manifest import Manifest
from pawl.core.adapters.kube.kubeadm_config import for_listing_images, with_api_server_flags
from pawl.core.model.version import Minor
from pawl.core.model.version_table import KUBEADM_COREDNS
from pawl.core.rules.kubeadm_manifests import manual_flags
from support.binaries import binaries
from support.versions import NEW, OLD

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="kubeadm --rootfs needs root")
COMPONENTS = ("kube-apiserver", "kube-controller-manager", "kube-scheduler", "etcd")
INIT_CONFIG = {
    "apiVersion": "kubeadm.k8s.io/v1beta4",
    "kind": "InitConfiguration",
    "localAPIEndpoint": {"advertiseAddress": "198.18.0.11", "bindPort": 6443},
    "nodeRegistration": {"name": "cp-1", "criSocket": "unix:///run/containerd/containerd.sock"},
}
PLAIN = {"networking": {}}
CUSTOMIZED = {
    "certificatesDir": "/etc/kubernetes/ssl",
    "clusterName": "shop",
    "networking": {
        "dnsDomain": "shop.example",
        "podSubnet": "10.9.0.0/16",
        "serviceSubnet": "10.8.0.0/16",
    },
    "apiServer": {"extraArgs": [{"name": "audit-log-path", "value": "-"}]},
    "controllerManager": {"extraArgs": [{"name": "bind-address", "value": "0.0.0.0"}]},
    "etcd": {
        "local": {
            "dataDir": "/data",
            "extraArgs": [{"name": "advertise-client-urls", "value": "https://cp-1:2379"}],
        }
    },
}


@pytest.mark.parametrize("version", [OLD, NEW])
@pytest.mark.parametrize("settings", [PLAIN, CUSTOMIZED])
def test_kubeadm_flags_are_distinguished_from_manual_flags(
    version: str, settings: dict[str, object], tmp_path: Path
) -> None:
    kubeadm = binaries("kubeadm", version, tmp_path / "bin") / "kubeadm"
    kept = {
        "apiVersion": "kubeadm.k8s.io/v1beta4",
        "kind": "ClusterConfiguration",
        "kubernetesVersion": version,
        **settings,
    }
    (tmp_path / "config.yaml").write_text(yaml.safe_dump_all([INIT_CONFIG, kept]))
    for phase in (("control-plane", "all"), ("etcd", "local")):
        argv = [kubeadm, "init", "phase", *phase, f"--rootfs={tmp_path}", "--config=/config.yaml"]
        subprocess.run(argv, check=True, capture_output=True)
    config = parse_config(yaml.safe_dump(kept))
    assert config
    for component in COMPONENTS:
        text = (tmp_path / f"etc/kubernetes/manifests/{component}.yaml").read_text()
        flags = Manifest(text, component).flags
        assert manual_flags(component, flags, config) == ()
        changed = (*flags, "--v=4", "--emulated-version=1.36")
        assert manual_flags(component, changed, config) == ("--v",)


@pytest.mark.conda
@pytest.mark.parametrize("version", ["1.24.3", "1.30.3"])
def test_flags_of_an_old_kubeadm_are_not_reported_as_manual_edits(
    version: str, tmp_path: Path
) -> None:
    kubeadm = binaries("kubeadm", version, tmp_path / "bin") / "kubeadm"
    api = {"apiVersion": "kubeadm.k8s.io/v1beta3"}
    cluster = {**api, "kind": "ClusterConfiguration", "kubernetesVersion": version}
    (tmp_path / "config.yaml").write_text(yaml.safe_dump_all([{**INIT_CONFIG, **api}, cluster]))
    for phase in (("control-plane", "all"), ("etcd", "local")):
        argv = [kubeadm, "init", "phase", *phase, f"--rootfs={tmp_path}", "--config=/config.yaml"]
        subprocess.run(argv, check=True, capture_output=True)
    config = parse_config(yaml.safe_dump(cluster))
    assert config
    for component in COMPONENTS:
        text = (tmp_path / f"etc/kubernetes/manifests/{component}.yaml").read_text()
        assert manual_flags(component, Manifest(text, component).flags, config) == ()


@pytest.mark.parametrize(("api", "version"), [("v1beta3", OLD), ("v1beta4", NEW)])
def test_images_are_listed_with_the_edited_cluster_configuration(
    api: str, version: str, tmp_path: Path
) -> None:
    kubeadm = binaries("kubeadm", version, tmp_path / "bin") / "kubeadm"
    config = (
        f"apiVersion: kubeadm.k8s.io/{api}\nkind: ClusterConfiguration\n"
        "kubernetesVersion: v1.31.0\nimageRepository: mirror.example\n"
        "dns: {imageRepository: dns.example}\n"
    )
    config = with_api_server_flags(config, ["--shutdown-delay-duration=5s"])
    argv = [kubeadm, "config", "images", "list", "--config", "/dev/stdin"]
    text = for_listing_images(config, version)
    done = subprocess.run(argv, input=text, check=True, capture_output=True, text=True)
    coredns = KUBEADM_COREDNS[Minor.parse(version)]
    expected = {f"mirror.example/kube-proxy:v{version}", f"dns.example/coredns:v{coredns}"}
    assert expected <= set(done.stdout.split())
