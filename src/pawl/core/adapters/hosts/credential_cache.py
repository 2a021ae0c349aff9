"""Spare a host the repeated parsing of certificates, keys and kubeconfigs that have not changed.

snapshot.sh redacts each of these files with several processes, one of which is openssl. On a
control plane node, that is most of the CPU time of the inspection that precedes each restart.
"""

from collections.abc import Sequence

from pawl.core.adapters.hosts.connection import Connections

_MODES = ("pem", "yaml")
"""The expensive modes of snapshot.sh. Their output depends only on the file's content."""
_STAMP = "%d.%i.%s.%.Z %n"
"""The device, inode, size and ctime of a file. No write or change of permissions keeps them all."""


class CredentialCache:
    """The lines that snapshot.sh printed for the unchanged files of one host."""

    def __init__(self) -> None:
        self._lines: dict[tuple[str, str, str], str] = {}
        """The output for each mode, path and stamp."""

    async def stamps(
        self, connections: Connections, host: str, requests: Sequence[tuple[str, str]], limit: float
    ) -> dict[str, str]:
        """Return the stamp of each requested file that exists, by path, within `limit` seconds.

        Call this before the files are read, so that a concurrent edit invalidates the result.
        """
        paths = sorted({path for mode, path in requests if mode in _MODES})
        if not paths:
            return {}
        argv = ["stat", "-L", "-c", _STAMP, "--", *paths]
        result, _, _ = await connections.query_timed(host, argv, timeout=limit, stdin="")
        rows = (line.partition(" ") for line in result.out.split("\n"))
        return {path: stamp for stamp, _, path in rows}

    def get(self, mode: str, path: str, stamps: dict[str, str]) -> str:
        """Return the earlier output for a request, or "" if the file must be read."""
        return self._lines.get((mode, path, stamps.get(path, "")), "")

    def add(self, requests: Sequence[tuple[str, str]], stamps: dict[str, str], output: str) -> None:
        """Store the part of the script's output that belongs to each request."""
        lines = output.split("\n")
        for mode, path in requests:
            if mode not in _MODES or path not in stamps:
                continue
            # A kubeconfig's embedded certificates and keys have lines of their own.
            prefixes = (f"{mode}\t{path}\t", f"pem\t{path}#data")
            own = "".join(f"{line}\n" for line in lines if line.startswith(prefixes))
            # A failure of awk or openssl may not repeat.
            if "\tunknown\t" not in own and "\tpresent\n" not in own:
                self._lines[mode, path, stamps[path]] = own
