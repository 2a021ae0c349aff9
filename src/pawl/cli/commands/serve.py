"""`pawl serve`: serve the web UI for viewing cluster status and approving and starting runs."""

from __future__ import annotations

import sys
from contextlib import suppress
from functools import partial
from pathlib import Path
from types import FrameType
from typing import Annotated

from pawl.cli.options import SWITCH
from pawl.core.adapters.config.find import find_config
from pawl.core.adapters.config.fleet import load_merged_fleet, stores_of
from pawl.core.model.errors import ConfigError
from pawl.core.model.plural import counted
from pawl.output.suggested import remember_options

FLEET = Path("fleet.yaml")


def serve(*files: Path, listen: str = "", run: Annotated[bool, SWITCH] = False) -> int:
    """Serve a web UI with the live status of clusters, listing those that need attention first.

    By default, the web UI shows the clusters in ./fleet.yaml, or the cluster in pawl.yaml if there
    is no fleet.yaml. Unless you configure sign-in, the web UI listens only on localhost and is
    read-only. fleet.yaml defines who may approve and start runs. Runs are separate processes that
    continue if you stop the server. Requires pawl's `web` extra.

    For example:

        pawl serve
        pawl serve dev/pawl.yaml prod/pawl.yaml
        pawl serve fleet.yaml --listen 10.0.0.7:8484
        pawl serve --run

    Parameters
    ----------
    files
        A fleet.yaml, or the pawl.yaml of each cluster.
    listen
        The address and port to listen on. Overrides `web_ui.listen`.
    run
        Also start runs as their waves become due, like `pawl fleet run`. For clusters that share a
        database (`store`), use `pawl fleet work` instead.
    """
    try:
        import uvicorn

        from pawl.app.fleet.launch import Launcher
        from pawl.app.session.hosts import raise_open_file_limit
        from pawl.web.dashboard import Dashboard
        from pawl.web.server import application
    except ImportError as error:
        raise ConfigError(
            "pawl serve", [f"requires {error.name}. Reinstall pawl with the extra: '.[web]'"]
        ) from error
    if not files:
        files = (FLEET if FLEET.exists() else find_config(None),)
    fleet = load_merged_fleet(files)
    if fleet.waves:
        remember_options({"--fleet": str(files[0].resolve())})
    if run and any(stores_of(fleet)):
        how = "omit --run and start `pawl fleet work` alongside the web UI"
        raise ConfigError("pawl serve --run", [f"does not support clusters with `store`; {how}"])
    listen = listen or fleet.web_ui.listen
    raise_open_file_limit()  # each cluster's open journal uses three file descriptors
    board = Dashboard.from_fleet(fleet, starts_runs=run)
    host, _, port = listen.rpartition(":")
    if not port.isdecimal() or int(port) > 65535 or not host:
        raise ConfigError("--listen", [f"`{listen}` is not ADDRESS:PORT, such as 127.0.0.1:8484"])

    class Server(uvicorn.Server):
        def handle_exit(self, sig: int, frame: FrameType | None) -> None:
            board.closing = True
            super().handle_exit(sig, frame)

    settings = uvicorn.Config(
        application(board, Launcher(files[0]), partial(load_merged_fleet, files)),
        host=host.strip("[]"),
        port=int(port),
        log_level="warning",
        proxy_headers=False,  # access.py trusts the peer address, so it must not be spoofable
        server_header=False,
        timeout_graceful_shutdown=3,
    )
    with suppress(KeyboardInterrupt):  # uvicorn re-raises the signal that stopped it
        print(
            f"http://{listen}/ shows {counted(len(board.clusters), 'cluster')}; Ctrl-C to stop",
            file=sys.stderr,
        )
        Server(settings).run()
    return 0
