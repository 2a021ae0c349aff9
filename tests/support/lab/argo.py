"""Installs Argo Workflows, PostgreSQL and deploy/argo in a kubeadm lab with a single node."""

import json
import os
import sys
import sysconfig
import tomllib
from collections.abc import Iterator
from importlib import metadata
from pathlib import Path

import msgspec
import yaml
from packaging.requirements import Requirement

from lab.cluster import Lab
from lab.kubeadm.registry import BIN
from lab.store import write
from pawl import __version__
from pawl.app.simulated import demo
from pawl.simulator.storage import FILE_NAME
from support.lab.ecosystem import images, workloads
from support.lab.ecosystem.cluster import ApplicationCluster
from support.lab.ecosystem.workloads import Object
from support.paths import ROOT

NODE, UID = "cp-1", 65532
CONTROLLER, EXECUTOR = "pawl.lab/workflow-controller:lab", "pawl.lab/argoexec:lab"
POSTGRES = "pawl.lab/postgresql:lab"
FULL_SPEED = 10_000
_DEPENDENCIES = f"""
- apiVersion: v1
  kind: Secret
  metadata: {{name: keys}}
  stringData: {{pgpass: "*:*:*:pawl:PASSWORD"}}
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata: {{name: backups}}
  spec:
    storageClassName: backups
    accessModes: [ReadWriteOnce]
    resources: {{requests: {{storage: 1Gi}}}}
- apiVersion: v1
  kind: Pod
  metadata: {{name: postgres}}
  spec:
    hostNetwork: true
    serviceAccountName: argo
    securityContext: {{runAsUser: {images.POSTGRES_UID}}}
    volumes: [{{name: data, emptyDir: {{}}}}]
    containers:
      - name: postgres
        image: {POSTGRES}
        volumeMounts: [{{name: data, mountPath: /data}}]
        readinessProbe: {{tcpSocket: {{port: 5432}}, periodSeconds: 2}}
        args:
          - -ec
          - |
            echo PASSWORD >/data/password
            initdb --no-sync --username=pawl --pwfile=/data/password --encoding=UTF8 /data/db
            echo host all all all scram-sha-256 >/data/db/pg_hba.conf
            exec postgres -D /data/db -F -h '*' -k ''
"""


class Argo(ApplicationCluster):
    """A management cluster, whose workflows upgrade simulated clusters.

    Attributes:
        files: The pawl.yaml with which the test reads each simulated cluster's journal.
    """

    def __init__(self, lab: Lab, directory: Path) -> None:
        super().__init__(lab, directory)
        self.files: dict[str, Path] = {}
        self._configs: dict[str, Object] = {}

    def install(self, software: Path) -> None:
        """Install everything. `software` is the result of `lab.sources.argo.ensure`."""
        scratch, password = self._directory / "images", os.urandom(16).hex()
        for reference, files in {
            CONTROLLER: {f"{BIN}/workflow-controller": software / "bin/workflow-controller"},
            EXECUTOR: {f"{BIN}/argoexec": software / "bin/argoexec"},
            POSTGRES: images.postgresql(scratch),
            f"registry.example/pawl:{__version__}": _pawl_image(scratch / "pawl"),
        }.items():
            self.publish_image(reference, files, [NODE])
        self.kubectl("patch", "node", NODE, "--patch", '{"spec": {"taints": null}}')
        self.ssh(NODE, "mkdir", "-p", "/srv/backups")
        self.apply([{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "pawl"}}])
        self.apply([workloads.local_volume("backups", NODE)])
        self.apply([*self._controller(software / "manifests")], "-npawl")
        self.apply(yaml.safe_load(_DEPENDENCIES.replace("PASSWORD", password)), "-npawl")
        (self._directory / "pgpass").touch(0o600)
        (self._directory / "pgpass").write_text(f"*:*:*:pawl:{password}")
        self.kubectl("rollout", "status", "-npawl", "deployment/workflow-controller")
        self.kubectl("wait", "-npawl", "pod/postgres", "--for=condition=Ready", "--timeout=-1s")
        self.kubectl("apply", "--validate=strict", "-f", str(ROOT / "deploy/argo"))

    def _controller(self, manifests: Path) -> Iterator[Object]:
        """Yield upstream's namespace installation, without the Argo server."""
        text = self.kubectl("kustomize", str(manifests / "namespace-install"))
        for item in yaml.load_all(text, yaml.CSafeLoader):
            if "argo-server" in item["metadata"]["name"]:
                continue
            if item["kind"] == "Deployment":
                [container] = item["spec"]["template"]["spec"]["containers"]
                container["image"] = CONTROLLER
                container["args"].append(f"--executor-image={EXECUTOR}")
                container["securityContext"]["runAsUser"] = 8737  # as in the official image
                container["env"] += [
                    {"name": "DEFAULT_REQUEUE_TIME", "value": "2s"},
                    {"name": "RECENTLY_DELETED_POD_DURATION", "value": "10s"},
                    {"name": "LEADER_ELECTION_DISABLE", "value": "true"},
                ]
            yield item

    def add_cluster(self, name: str, cluster: demo.DemoCluster) -> None:
        """Store a simulated cluster on the backup volume, and its pawl.yaml in the ConfigMap."""
        directory, node = self._directory / name, self.lab.machine(NODE)
        demo.create(directory, cluster, speed=FULL_SPEED)
        saved = msgspec.msgpack.decode(next(directory.rglob(FILE_NAME)).read_bytes())
        saved["world"]["cluster"] = name
        backups = Path(f"/proc/{node.leader()}/root/srv/backups", name)
        write(backups / FILE_NAME, msgspec.msgpack.encode(saved))
        self.ssh(NODE, "chown", "-R", str(UID), "/srv/backups")
        self.files[name] = file = directory / "pawl.yaml"
        config = yaml.safe_load(file.read_text()) | {"cluster": name}
        store = f"postgresql://pawl@{node.address()}/postgres?sslmode=disable&passfile="
        file.write_text(yaml.safe_dump(config | {"store": f"{store}{self._directory}/pgpass"}))
        self._configs[name] = config | {
            "store": f"{store}/home/pawl/keys/pgpass",
            "state": "/home/pawl/state",
            "backup": {"directory": f"/var/lib/pawl/{name}"},
        }
        self.set_speed(name, FULL_SPEED)

    def set_speed(self, name: str, speed: float) -> None:
        """Set a cluster's simulated seconds per real second, for the pods that start later."""
        self._configs[name]["simulator"] = {"speed": speed}
        data = {f"{key}.yaml": yaml.safe_dump(config) for key, config in self._configs.items()}
        header = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "clusters"}}
        self.apply([header | {"data": data}], "-npawl")

    def submit(self, name: str, **parameters: str) -> None:
        """Start a workflow from the template, as `argo submit --from` does."""
        spec = {
            "workflowTemplateRef": {"name": "upgrade-clusters"},
            "arguments": {"parameters": [{"name": k, "value": v} for k, v in parameters.items()]},
        }
        header = {"apiVersion": "argoproj.io/v1alpha1", "kind": "Workflow"}
        self.apply([header | {"metadata": {"name": name}, "spec": spec}], "-npawl")

    def workflow_status(self, name: str) -> Object:
        found = json.loads(self.kubectl("get", "-npawl", "workflow", name, "-ojson"))
        return {"phase": "", "nodes": {}, **found.get("status", {})}

    def resume(self, name: str, node: str) -> None:
        """End a suspend step, as `argo resume` does."""
        patch = json.dumps({"status": {"nodes": {node: {"phase": "Succeeded"}}}})
        self.kubectl("patch", "-npawl", "workflow", name, "--type=merge", "--patch", patch)


def _pawl_image(scratch: Path) -> images.Files:
    """Return the files of an image with this checkout, its dependencies and this host's Python."""
    python, library = Path(sys.executable).resolve(), Path(sysconfig.get_path("stdlib"))
    unused = ("test", "site-packages", "config-", "idlelib", "ensurepip")
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    required = [*project["dependencies"], *project["optional-dependencies"]["postgres"]]
    paths = [
        *(python, Path("/bin/sh"), Path("/usr/bin/install"), Path("/usr/share/zoneinfo/UTC")),
        *(p for p in library.rglob("*") if not str(p.relative_to(library)).startswith(unused)),
        *(ROOT / "src").rglob("*"),
        *(path for text in required for path in _installed_files(text)),
    ]
    # The pods share their bytecode, which saves most of their CPU time.
    variables = (
        f"PYTHONPATH={ROOT}/src:{sysconfig.get_path('purelib')} "
        "PYTHONPYCACHEPREFIX=/var/lib/pawl/bytecode"
    )
    write(scratch / "pawl", f'#!/bin/sh\n{variables} exec {python} -m pawl "$@"\n')
    write(scratch / "passwd", f"pawl:x:{UID}:{UID}::/home/pawl:/bin/sh\n")
    files = {os.path.normpath(p): p for p in paths if p.is_file() and p.suffix != ".pyc"}
    return {f"{BIN}/pawl": scratch / "pawl", "/etc/passwd": scratch / "passwd", **files}


def _installed_files(text: str, extras: frozenset[str] = frozenset()) -> Iterator[Path]:
    """Yield the files of a requirement and its dependencies, if its marker applies."""
    required = Requirement(text)
    if required.marker and not any(required.marker.evaluate({"extra": e}) for e in ("", *extras)):
        return
    yield from (Path(file.locate()) for file in metadata.files(required.name) or ())
    for dependency in metadata.requires(required.name) or ():
        yield from _installed_files(dependency, frozenset(required.extras))
