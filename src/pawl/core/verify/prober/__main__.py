"""Run the prober. `pawl probe start` launches this module as a background process."""

from __future__ import annotations

import argparse
import asyncio
import gc
import sys
from pathlib import Path

import msgspec

from pawl.core.kubeconfig.credential import Credential
from pawl.core.model.errors import PawlError
from pawl.core.verify.prober.prober import main, read_config


def cli() -> int:
    parser = argparse.ArgumentParser(prog="python -m pawl.core.verify.prober", description=__doc__)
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
            credential = msgspec.json.decode(sys.stdin.buffer.readline(), type=Credential)
        asyncio.run(main(config, arguments.out, arguments.max_hours, arguments.holder, credential))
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
