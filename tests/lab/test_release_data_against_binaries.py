"""Compares the built-in release data with the APIs and flags of real binaries in a lab.

The data is derived from source code, so these tests check it against the unmodified binaries.
"""

import base64
import re
import ssl
import subprocess
import time
from pathlib import Path
from typing import Any

import httpx2
import pytest
import yaml

from lab.cluster import Lab
from pawl.core.release_data.rows import minor_sort_key
from pawl.core.release_data.store import default_release_data
from support.lab.machines import LabMaker
from support.lab.pawl_process import RECOVERY_TIMEOUT_SECONDS

MINOR, ETCD = "1.37", "3.6"


@pytest.fixture(scope="module")
def lab(lab_maker: LabMaker) -> Lab:
    return lab_maker(
        "tables", kubernetes=MINOR, etcd=ETCD, control_planes=1, etcd_members=1, workers=1
    )


def client(lab: Lab, scratch: Path) -> httpx2.Client:
    """Return an admin client from the lab's kubeconfig."""
    config = yaml.safe_load(Path(lab.dir.path, "admin.kubeconfig").read_text())
    cluster, user = config["clusters"][0]["cluster"], config["users"][0]["user"]
    pair = scratch / "admin.pem"
    pair.touch(mode=0o600)
    pair.write_bytes(
        base64.b64decode(user["client-certificate-data"])
        + base64.b64decode(user["client-key-data"])
    )
    authority = base64.b64decode(cluster["certificate-authority-data"]).decode()
    context = ssl.create_default_context(cadata=authority)
    context.load_cert_chain(str(pair))
    return httpx2.Client(base_url=cluster["server"], verify=context, timeout=30)


def help_of(lab: Lab, machine: str, component: str) -> set[str]:
    """Return the flags that the component's --help lists."""
    argv = ["ssh", "-i", str(lab.dir.ssh / "id_ed25519"), "-o", "BatchMode=yes"]
    argv += ["-o", f"UserKnownHostsFile={lab.dir.ssh / 'known_hosts'}", "-o", "LogLevel=ERROR"]
    argv += ["-o", "StrictHostKeyChecking=yes", f"root@{lab.machine(machine).address()}", "--"]
    argv += [f"/opt/pawl/{component}/current/{component}", "--help"]
    end = time.monotonic() + RECOVERY_TIMEOUT_SECONDS
    while True:
        done = subprocess.run(argv, capture_output=True, text=True, check=False)
        # 255 means that SSH could not connect.
        if done.returncode != 255 or time.monotonic() > end:
            break
        time.sleep(1)
    found = set(
        re.findall(r"^\s+(?:-\w, )?\s*--([\w.-]+)", done.stdout + done.stderr, re.MULTILINE)
    )
    assert len(found) > 20, done.stderr
    return found


def test_default_apis_match_what_the_api_server_serves(lab: Lab, tmp_path: Path) -> None:
    live: set[tuple[str, str]] = set()
    with client(lab, tmp_path) as api:

        def get(path: str) -> Any:
            """Retry while the load balancer has no ready API server."""
            end = time.monotonic() + RECOVERY_TIMEOUT_SECONDS
            while True:
                try:
                    return api.get(path).raise_for_status().json()
                except httpx2.HTTPError:
                    if time.monotonic() > end:
                        raise
                    time.sleep(0.5)

        served = [("/api/v1", "v1")] + [
            (f"/apis/{v['groupVersion']}", v["groupVersion"])
            for group in get("/apis")["groups"]
            for v in group["versions"]
        ]
        for path, group_version in served:
            for resource in get(path)["resources"]:
                if "/" not in resource["name"]:
                    live.add((group_version, resource["kind"]))
    at = minor_sort_key(MINOR)
    table = {
        (row.api_version, row.kind)
        for row in default_release_data().apis
        if row.what != "subresource"
        and row.default_served
        and minor_sort_key(row.served_from) <= at < minor_sort_key(row.removed)
    }
    assert live == table


@pytest.mark.parametrize(
    ("component", "machine"),
    [
        ("kube-apiserver", "cp-1"),
        ("kube-controller-manager", "cp-1"),
        ("kube-scheduler", "cp-1"),
        ("kubelet", "worker-1"),
        ("kube-proxy", "worker-1"),
        ("etcd", "etcd-1"),
    ],
)
def test_every_flag_of_the_binary_is_in_the_table(lab: Lab, component: str, machine: str) -> None:
    at = minor_sort_key(ETCD if component == "etcd" else MINOR)
    known = {
        row.flag
        for row in default_release_data().flags
        if row.component == component
        and minor_sort_key(row.removed) > at
        and (not row.added or minor_sort_key(row.added) <= at)
    }
    assert help_of(lab, machine, component) - known <= {"help", "version"}
