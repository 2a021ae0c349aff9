"""`pawl serve`: serve the web UI for viewing cluster status and approving and starting runs."""

import sys
from contextlib import suppress
from functools import partial
from pathlib import Path
from types import FrameType

from pawl.core.adapters.config.find import find_config
from pawl.core.model.errors import ConfigError
from pawl.core.model.plural import counted


def serve(*files: Path, listen: str = "") -> int:
    """Serve a web UI with the live status of clusters, listing those that need attention first.

    Unless you configure sign-in, the web UI listens only on localhost and is read-only. The
    `web_ui` section of pawl.yaml defines who may approve and start runs. Runs are separate
    processes that continue if you stop the server. Requires pawl's `web` extra.

    For example:

        pawl serve
        pawl serve dev/pawl.yaml prod/pawl.yaml
        pawl serve clusters/*/pawl.yaml --listen 10.0.0.7:8484

    Parameters
    ----------
    files
        The pawl.yaml of each cluster. All files must have the same `web_ui` section.
    listen
        The address and port to listen on. Overrides `web_ui.listen`.
    """
    try:
        import uvicorn

        from pawl.app.runs.launch import Launcher
        from pawl.app.session.hosts import raise_open_file_limit
        from pawl.web.dashboard import Dashboard
        from pawl.web.served_clusters import load_served_clusters
        from pawl.web.server import application
    except ImportError as error:
        raise ConfigError(
            "pawl serve", [f"requires {error.name}. Reinstall pawl with the extra: '.[web]'"]
        ) from error
    read = partial(load_served_clusters, files or (find_config(None),))
    served = read()
    listen = listen or served.web_ui.listen
    raise_open_file_limit()  # each cluster's open journal uses three file descriptors
    board = Dashboard(served)
    host, _, port = listen.rpartition(":")
    if not port.isdecimal() or int(port) > 65535 or not host:
        raise ConfigError("--listen", [f"`{listen}` is not ADDRESS:PORT, such as 127.0.0.1:8484"])

    class Server(uvicorn.Server):
        async def main_loop(self) -> None:
            # Only now is the port open, and uvicorn's signal handler installed.
            clusters = counted(len(board.clusters), "cluster")
            print(f"http://{listen}/ shows {clusters}; Ctrl-C to stop", file=sys.stderr)
            await super().main_loop()

        def handle_exit(self, sig: int, frame: FrameType | None) -> None:
            board.closing = True
            super().handle_exit(sig, frame)

    settings = uvicorn.Config(
        application(board, Launcher(), read),
        host=host.strip("[]"),
        port=int(port),
        log_level="warning",
        proxy_headers=False,  # access.py trusts the peer address, so it must not be spoofable
        server_header=False,
        timeout_graceful_shutdown=3,
    )
    with suppress(KeyboardInterrupt):  # uvicorn re-raises the signal that stopped it
        Server(settings).run()
    return 0
