"""Read the configuration that a host applies at boot, with the script `stored.sh`."""

import posixpath
from collections.abc import Iterator
from importlib import resources

from pawl.core.adapters.hosts.connection import Connections
from pawl.core.model.errors import Unreachable
from pawl.core.model.facts.cluster import Host
from pawl.core.model.settings.layout import CONTAINERD, LayoutConfig

SCRIPT = resources.files("pawl.core.adapters.hosts.startup").joinpath("stored.sh").read_text()
FIREWALL = "firewalld.service"
RUNTIME_UNITS = {
    "containerd.service": CONTAINERD,
    "crio.service": "cri-o",
    "docker.service": "docker",
    "cri-docker.service": "docker",
    "cri-dockerd.service": "docker",
}
"""Maps the unit of a container runtime to the name that a Node reports for that runtime."""
_OTHER_UNITS = (
    *("ssh.service", "sshd.service", "haproxy.service", "keepalived.service", FIREWALL),
    *("ssh.socket", "docker.socket", "cri-docker.socket", "cri-dockerd.socket"),
)
_MAX_OUTPUT = 2 << 20
_MAX_LINES = 2000
"""The limit for each section, which bounds the time that malicious output can take to check."""


class StoredState:
    """The output of the script `stored.sh`, by section. A section that is absent has no lines."""

    def __init__(self, output: str = "") -> None:
        parts = (part.partition("\n") for part in output.split("\n@"))
        self._sections = {name: text.strip() for name, _, text in parts}

    def has(self, section: str) -> bool:
        return section in self._sections

    def text(self, section: str) -> str:
        return self._sections.get(section, "")

    def lines(self, section: str) -> list[str]:
        return self.text(section).splitlines()[:_MAX_LINES]

    def names(self, section: str) -> set[str]:
        """Return the file names in a section that lists paths."""
        return set(map(posixpath.basename, self.lines(section)))

    def units(self) -> dict[str, dict[str, str]]:
        """Return the properties of the systemd units, by unit name."""
        blocks = (
            dict(line.partition("=")[::2] for line in block.splitlines())
            for block in "\n".join(self.lines("units")).split("\n\n")
        )
        return {block["Id"]: block for block in blocks if "Id" in block}

    def settings(self, section: str) -> Iterator[tuple[str, str]]:
        """Yield the path and text of each configuration line, in the order that systemd applies.

        Files are sorted by name, and a file in /etc replaces one of the same name in /usr
        (sysctl.d(5), "Configuration directories and precedence").
        """
        rows = [line.partition(":")[::2] for line in self.lines(section)]
        effective = {posixpath.basename(path): path for path, _ in reversed(rows)}
        if "99-sysctl.conf" in effective:  # usually a link that sets the position of sysctl.conf
            linked = {text for path, text in rows if path == effective["99-sysctl.conf"]}
            rows = [row for row in rows if row[0] != "etc/sysctl.conf" or row[1] not in linked]
        masked = self.lines("masked")
        for path, text in sorted(rows, key=lambda row: posixpath.basename(row[0])):
            is_masked = f"etc/{path.rpartition('lib/')[2]}" in masked
            is_comment = text.strip()[:1] in "#;"
            if effective[posixpath.basename(path)] == path and not is_masked and not is_comment:
                yield f"/{path}", text.strip()


def command(host: Host, layout: LayoutConfig, seconds: float, root: str = "/") -> list[str]:
    """Return the command that runs `SCRIPT` from stdin. `seconds` limits each slow tool in it."""
    own = (layout.unit_of(each.component) for each in host.installed if each.up)
    units = dict.fromkeys((*filter(None, own), *RUNTIME_UNITS, *_OTHER_UNITS))
    snapshots = host.component("etcd").etcd_settings.snap_dir
    return ["/bin/sh", "-s", "--", root, f"{seconds:g}", snapshots, *units]


async def read(
    connections: Connections, host: Host, layout: LayoutConfig, timeout: float
) -> StoredState:
    """Read a host's boot configuration. `timeout` is the timeout of one poll, in seconds.

    Raises:
        Unreachable: The host did not respond, or the script did not complete.
    """
    argv = command(host, layout, 2 * timeout)
    response, _, _ = await connections.query_timed(
        host.name, argv, timeout=3 * timeout, stdin=SCRIPT, max_bytes=_MAX_OUTPUT
    )
    if not response.out.rstrip().endswith("end"):
        raise Unreachable(
            f"Reading the boot configuration of {host.name} failed with exit code "
            f"{response.code}: {response.error_line[-300:]}"
        )
    return StoredState(response.out)
