"""Run the prober. `pawl verify probe start` launches this module as a background process."""

import argparse
import asyncio
import gc
import sys
from collections.abc import Awaitable, Callable
from contextlib import aclosing, suppress
from functools import partial
from pathlib import Path

from pawl.core.kubeconfig.credential import Credential
from pawl.core.model.endpoints import host_and_port
from pawl.core.model.errors import PawlError
from pawl.core.model.json_input import decode_json
from pawl.core.model.settings.config import Config
from pawl.core.verify.prober.prober import main, read_config
from pawl.core.verify.prober.transport import Tunnel
lazy from pawl.core.adapters.hosts.inventory import Inventory
lazy from pawl.core.adapters.hosts.login import Logins
lazy from pawl.core.adapters.hosts.tunnels import Tunnels


async def _with_tunnels(config: Config, probe: Callable[[Tunnel], Awaitable[None]]) -> None:
    """Probe through SSH. The paths are found first, so that logins do not count as latency."""
    logins = Logins(config.ssh, config.policy.timeouts)
    tunnels = Tunnels(logins, Inventory(config.hosts), as_client=True)

    async def find_path(address: str, port: int) -> None:
        with suppress(OSError):  # The probes record the failure.
            async with asyncio.timeout(config.policy.timeouts.ssh):
                (await tunnels.open_socket(address, port)).close()

    async with aclosing(logins), aclosing(tunnels):
        await asyncio.gather(*(find_path(*target) for target in _targets(config)))
        await probe(tunnels.open_socket)


def _targets(config: Config) -> set[tuple[str, int]]:
    """Return the addresses and ports of the probes, with one node for each NodePort."""
    services, nodes = config.probes.services, config.with_role("control-plane")[:1]
    targets = {(member.address, member.port) for member in config.etcd_addresses}
    targets |= {(node.address, s.node_port) for node in nodes for s in services if s.node_port}
    for url in (config.api.endpoint, *(url for s in services for url in s.urls)):
        host, port = host_and_port(url)
        targets.add((host, port or (80 if url.startswith("http:") else 443)))
    return targets


def cli() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m pawl.core.adapters.prober_main", description=__doc__
    )
    parser.add_argument("config", type=Path, help="cluster configuration, as JSON")
    parser.add_argument("--out", type=Path, required=True, help="file to create (must not exist)")
    parser.add_argument("--max-hours", type=float, default=None, help="exit after this many hours")
    parser.add_argument("--holder", default="", help="identity of the process running the upgrade")
    parser.add_argument("--credential-stdin", action="store_true", help="read a login result")
    arguments = parser.parse_args()
    gc.freeze()
    try:
        config = read_config(arguments.config)
        credential = None
        if arguments.credential_stdin:
            credential = decode_json(sys.stdin.buffer.readline(), Credential)
        probe = partial(
            main, config, arguments.out, arguments.max_hours, arguments.holder, credential
        )
        asyncio.run(_with_tunnels(config, probe) if config.uses_ssh_tunnel else probe())
    except PawlError as error:
        print(f"pawl probe: {error}", file=sys.stderr)
        return 4
    except FileExistsError:
        print(
            f"pawl probe: {arguments.out} already exists; choose a new file name", file=sys.stderr
        )
        return 4
    return 0


if __name__ == "__main__":
    sys.exit(cli())
