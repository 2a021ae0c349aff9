"""Generate the test status table of docs/reference/support.md, and its summary in the README.

A version is tested if a record contains its upgrade. Any other entry is tested if a shard that
names it in `Tier.covers` has a record. Other pages link to this table instead of repeating it.
"""

import re
from itertools import pairwise
from pathlib import Path

from shard_records import RECORDS, Record, read_records
from support_matrix import markdown_table, minors, support_page, tested_upgrades
from tiers import SHARDS

from pawl.core.model.version import Minor, Version
from pawl.core.release_data.store import default_release_data

_PAGE = "docs/reference/support.md"
ENTRIES = {
    "Installers": ("kubeadm", "Kubespray", "systemd units", "machine templates", "kOps"),
    "Hosts": ("Debian VMs", "Ubuntu", "Red Hat family"),
    "Runtimes": ("containerd", "CRI-O", "Docker Engine"),
    "Network plugins": ("Cilium without kube-proxy", "flannel", "Calico"),
    "Load balancers": ("HAProxy", "keepalived", "kube-vip", "others that check `/readyz`"),
    "Workstations": ("Linux", "SSH through a bastion", "macOS"),
}
GAPS = {
    "Kubernetes": "The data for 1.38 has no checksums, add-on ranges or new `lint --fix` "
    "conversions, and its release notes end at 1.38.0-rc.1. pawl downloads the final notes.",
    "etcd": "The downgrade to 3.4 is only simulated in machine groups. The link check has run with "
    "three members of 3.4 to 3.6. Stacked etcd in a group has run only with three machines, a "
    "surge and the `command` driver.",
    "Rollbacks": "Kubespray and systemd units after finalization, and the manual restore without "
    "SSH, are untested. The repair of etcd, systemd units and machine groups is only simulated. "
    "`--emulate` has run only with 1.34 emulating 1.33, and 1.33 emulating 1.32.",
    "Installers": "The Kubespray test (2.31) omits Calico, IPVS, NodeLocal DNSCache, dedicated "
    "etcd hosts, a later `upgrade-cluster.yml` and `etcd_binary_checksum`. Systemd units with etcd "
    "on plain HTTP are untested. The kOps test has no nodeup, etcd-manager or kOps add-ons.",
    "Hosts": "No physical machine or enforcing SELinux has been tested. RPM support has run only "
    "with test packages, `needs-restarting` with a stub, and the watchdog on kubeadm nodes.",
    "Runtimes": "containerd was upgraded only from 1.6 to 2.1.9, with the lab's own builds. Docker "
    "20.10 ran on one node, with cri-dockerd 0.3.20.",
    "Network plugins": "Cilium was upgraded from 1.18 to 1.19, without Envoy or Hubble. Its agents "
    "are Ready before they have loaded their BPF programs, so existing pods can recover after a "
    "rollback has ended. Calico was upgraded from 3.30 to 3.31, with local builds, VXLAN and "
    "iptables, and without its API server. flannel has not been upgraded through `add_ons`.",
    "Load balancers": "keepalived failed over between two machines, but not in a complete upgrade. "
    "kube-vip has only an [unrecorded test](../project/benchmarks.md#other-observations) as a "
    "static pod in ARP mode.",
    "Cloud providers": "The AWS, Terraform, kOps and CloudFormation integrations have run only "
    "against an emulated AWS API. No cloud load balancer has been tested.",
    "Large clusters": "pawl 0.5.0 upgraded 1,000 workers once (`bench/large_cluster.py`), "
    "with a real control plane, but with simulated hosts and kubelets. Workers that join or fail, "
    "`--node` and `--confirm-nodes` are only simulated.",
    "Add-ons": "OCI charts, upgrades through Argo CD or Flux, Rook Ceph and Longhorn are only "
    "simulated.",
    "Maintenance": "The only real `pawl maintain` plan was a containerd upgrade. The example hooks "
    "are untested.",
    "Rehearsals": "Kubernetes before 1.30, 1.35, KMS, cloud providers, persistent volumes and "
    "arm64 are untested.",
    "Monitoring": "A running kube-prometheus, the Grafana dashboard, the scan CronJob's pod "
    "and faults that need `chaos-daemon` are untested. prometheus-operator has run only with "
    "Prometheus 2.34.",
    "Official releases": "The test clusters use mirrors, so the official binaries, signatures, "
    "packages, images and release notes are untested. `official-releases.yml` checks them.",
    "CI workflows": "No workflow has run on GitHub or GitLab. The Argo Workflows template has run "
    "only with simulated clusters.",
}
"""The limits of the tests, by area. Shard records cannot show them."""


def status_page(directory: Path = RECORDS) -> str:
    """Return docs/reference/support.md for the shard records in `directory`."""
    rows, gaps = [], dict(GAPS)
    for area, tested, untested in _rows(directory):
        gap = gaps.pop(area, "") or gaps.pop(area.split()[0], "")
        rows.append([area, tested.replace(_PAGE, ""), untested, gap])
    rows += [[area, "", "", gap] for area, gap in gaps.items()]
    table = markdown_table(["Area", "Tested", "Untested", "Limits of the tests"], rows)
    return support_page(read_records(directory), table)


def with_support_table(readme: str, directory: Path = RECORDS) -> str:
    """Return the README's text with the support table for the shard records in `directory`."""
    before, after = re.split(r"(?m)^\| Area \|.*(?:\n\|.*)*", readme)
    return before + markdown_table(["Area", "Tested", "Untested"], _rows(directory)) + after


def _rows(directory: Path) -> list[list[str]]:
    records = dict(sorted(read_records(directory).items(), key=lambda item: item[1].date))
    newest = {entry: shard for shard in records for entry in SHARDS[shard].covers}
    rows = [_versions_row(project, records) for project in ("Kubernetes", "etcd")]
    rows.append(_rollbacks_row(records))
    for area, entries in ENTRIES.items():
        tested = (_link(entry, newest[entry]) for entry in entries if entry in newest)
        rows.append([area, ", ".join(tested), ", ".join(e for e in entries if e not in newest)])
    return rows


def _rollbacks_row(records: dict[str, Record]) -> list[str]:
    links = {
        upgrade: _link(_path(record, upgrade.source, upgrade.target), shard)
        for shard, record in records.items()
        for result in record.results
        for upgrade in tested_upgrades(result)
        if upgrade.project == "kubernetes" and upgrade.source > upgrade.target
    }
    return ["Rollbacks", ", ".join(links[upgrade] for upgrade in sorted(links)), "other versions"]


def _versions_row(project: str, records: dict[str, Record]) -> list[str]:
    """Return a project's row. An upgrade that is part of a longer one is not listed again."""
    runs = {
        (upgrade.source, upgrade.target): shard
        for shard, record in records.items()
        for result in record.results
        for upgrade in tested_upgrades(result)
        if upgrade.project == project.lower() and upgrade.source < upgrade.target
    }
    known = minors(project.lower())
    links = (
        _link(_path(records[shard], source, target), shard)
        for (source, target), shard in sorted(runs.items())
        if sum(first <= source and target <= last for first, last in runs) == 1
    )
    is_complete = all(
        any(first <= source and target <= last for first, last in runs)
        for source, target in pairwise(known)
    )
    untested = "" if is_complete else "other upgrades in this range"
    newest = default_release_data().newest
    if project == "Kubernetes" and newest != str(known[-1]):
        untested = ", ".join(filter(None, (untested, f"{newest}.0")))
    return [f"{project} {known[0]} to {known[-1]}", ", ".join(links), untested]


def _path(record: Record, *versions: Minor) -> str:
    """Return "1.36 → 1.37". A pre-release is named in full, because it does not test its minor."""
    tested = (Version.parse(text) for result in record.results for text in result.kubernetes)
    pre_releases = {version.minor_line: version for version in tested if version.pre}
    return " → ".join(str(pre_releases.get(minor, minor)) for minor in versions)


def _link(text: str, shard: str) -> str:
    return f"[{text}]({_PAGE}#shard-{shard})"
