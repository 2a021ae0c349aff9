"""The minor version in apt, dnf and zypper sources."""

import pytest

from pawl.core.formats.package_sources import minors_in, outdated, with_minor
from pawl.core.model.facts.cluster import Host

OTHER_LINES = """\
# deb https://pkgs.k8s.io/core:/stable:/v1.33/deb/ /
deb https://pkgs.k8s.io/addons:/cri-o:/stable:/v1.33/deb/ /
baseurl=https://download.opensuse.org/repositories/isv:/cri-o:/stable:/v1.33/rpm/
deb https://example.com/tool/v1.33/deb/ /
deb https://10.0.1.33/kubernetes/ xenial main  # https://pkgs.k8s.io/core:/stable:/v1.33/deb/
name=Kubernetes 1.33\r
"""


@pytest.mark.parametrize(
    "line",
    [
        "deb [signed-by=/etc/apt/keyrings/k.gpg] https://pkgs.k8s.io/core:/stable:/v{}/deb/ /",
        "URIs: https://pkgs.k8s.io/core%3A/stable%3A/v{}/deb/",
        "baseurl=https://mirrors.aliyun.com/kubernetes-new/core/stable/v{}/rpm/",
        "gpgkey=https://pkgs.k8s.io/core:/stable:/v{}/rpm/repodata/repomd.xml.key",
        "deb https://user:secret@nexus.example/repository/core:/stable:/v{}/deb /",
        "deb\tfile:/srv/k8s/{} ./",
    ],
)
def test_only_the_kubernetes_repository_changes(line: str) -> None:
    old, new = (f"{OTHER_LINES}{line.format(minor)}\n" for minor in ("1.33", "1.34"))
    assert [minor for text in old.splitlines() for minor in minors_in(text)] == ["1.33"]
    assert with_minor(old, "1.33", "1.34") == new


def test_host_with_several_repositories_gets_no_duplicate() -> None:
    host = Host(name="a", address="", package_sources={"a": ("1.32",), "b": ("1.31", "1.33")})
    assert outdated(host, "1.34") == {"b": "1.33"}
    assert outdated(host, "1.32") == {}
