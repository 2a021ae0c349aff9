"""Installs the images and Helm charts that the tester provides in a kubeadm lab."""

import json
import os
import shutil
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from http.server import HTTPServer, SimpleHTTPRequestHandler
from pathlib import Path
from typing import Any

import pytest

from lab.cluster import Lab
from lab.shell import run
from support.lab.ecosystem.cluster import START_SECONDS, ApplicationCluster


def provided_files(variable: str) -> Path:
    """Return the directory in an environment variable. It has `helm`, `images.tar` and charts."""
    files = Path(os.environ.get(variable, "")).resolve()
    assert (files / "images.tar").is_file(), f"Set {variable} (see CONTRIBUTING.md)."
    return files


@contextmanager
def chart_repository(files: Path, directory: Path) -> Iterator[str]:
    """Serve `directory`/charts, give the provided Helm a private home, and yield the URL."""
    handler = partial(SimpleHTTPRequestHandler, directory=str(directory / "charts"))
    with HTTPServer(("127.0.0.1", 0), handler) as server, pytest.MonkeyPatch.context() as patch:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        patch.setenv("PATH", str(files), prepend=os.pathsep)
        for name in ("CONFIG", "CACHE", "DATA"):
            patch.setenv(f"HELM_{name}_HOME", str(directory / "helm"))
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


class ChartCluster(ApplicationCluster):
    """A cluster with one Helm release, and two versions of its chart in `files`.

    The release, its chart and the repository at `url` (see `chart_repository`) have the same name.
    """

    namespace: str
    name: str

    def __init__(self, lab: Lab, directory: Path, files: Path, url: str) -> None:
        super().__init__(lab, directory)
        self._files, self._url = files, url
        self.repository = directory / "charts"
        versions = (p.stem.removeprefix(f"{self.name}-") for p in files.glob("*.tgz"))
        self.old, self.new = sorted(version.removeprefix("v") for version in versions)

    def helm(self, *words: str) -> str:
        options = (f"--kubeconfig={self.lab.dir.kubeconfig}", f"--namespace={self.namespace}")
        return run(["helm", *words, *options], timeout=START_SECONDS)

    def publish_charts(self, *replacement: str) -> None:
        """Publish both charts, optionally with a text replacement in the new one's defaults."""
        self.repository.mkdir(exist_ok=True)
        for chart in self._files.glob("*.tgz"):
            shutil.copy(chart, self.repository)
        if replacement:
            run(["tar", "-xf", str(max(self._files.glob("*.tgz"))), "-C", str(self._directory)])
            defaults = self._directory / self.name / "values.yaml"
            assert replacement[0] in defaults.read_text()
            defaults.write_text(defaults.read_text().replace(replacement[0], replacement[1]))
            self.helm("package", str(defaults.parent), f"--destination={self.repository}")
        self.helm("repo", "index", str(self.repository))
        self.helm("repo", "add", "--force-update", self.name, self._url)

    def import_images(self, node: str) -> None:
        shutil.copy(
            self._files / "images.tar", f"/proc/{self.lab.machine(node).leader()}/root/root"
        )
        self.ssh(node, "ctr -n k8s.io image import /root/images.tar && rm /root/images.tar")

    def install_old_chart(self, values: dict[str, Any]) -> None:
        self.publish_charts()
        file = self._directory / "values.json"
        file.write_text(json.dumps(values))
        options = (f"--version={self.old}", f"--values={file}", "--create-namespace")
        self.helm("upgrade", "--install", self.name, f"{self.name}/{self.name}", *options)
