"""`pawl artifact data`: show and update the release data."""

from __future__ import annotations

import os
import time
from pathlib import Path
from typing import Annotated

from cyclopts import App, Parameter

from pawl.cli import exit_codes
from pawl.cli.options import Output
from pawl.cli.tabular import document
from pawl.core.model.dates import iso_date
from pawl.core.model.errors import ConfigError
from pawl.core.model.plural import counted

app = App(name="data", help="Show and update the data about Kubernetes and etcd releases.")


@app.command
def status(*, output: Output = "table") -> int:
    """Show the version and age of the release data. The exit code is 1 if it is outdated.

    For example:

        pawl artifact data status
        pawl artifact data status -o json
    """
    from pawl.app import release_data

    found = release_data.status(iso_date(time.time()))
    if output == "table":
        print(f"Release data {found.version}, {found.source}")
        print(f"Newest releases: Kubernetes {found.kubernetes}, etcd {found.etcd}")
        print(f"As of {found.as_of} ({counted(found.age_days, 'day')} ago)")
        if found.outdated:
            print("The data is outdated. Install a newer bundle with `pawl artifact data update`.")
    else:
        print(document(found, output).rstrip())
    return exit_codes.FINDINGS if found.outdated else exit_codes.DONE


@app.command
def update(
    *,
    from_: Annotated[
        str, Parameter(name="--from", help="An HTTPS URL or a file; default: $PAWL_DATA_URL.")
    ] = "",
    key: Annotated[
        Path | None, Parameter(help="The Ed25519 public key (PEM) that verifies SOURCE.sig.")
    ] = None,
    sha256: Annotated[str, Parameter(name="--sha256", help="The bundle's expected SHA-256.")] = "",
    output: Output = "table",
) -> int:
    """Verify a release data bundle and install it if it is newer than the data in use.

    Without --key and --sha256, pawl verifies the signature with trusted-key.pem in its data
    directory. pawl has no built-in key or URL.

    For example:

        pawl artifact data update --from release-data.json --key publisher.pem
        pawl artifact data update --from https://mirror.example.com/release-data.json
    """
    from pawl.app import release_data
    from pawl.core.release_data.bundle import installed_path

    source = from_ or os.environ.get("PAWL_DATA_URL", "")
    if not source:
        problem = "pass --from URL|FILE or set PAWL_DATA_URL (see docs/how-to/release-data.md)"
        raise ConfigError("pawl artifact data update", [problem])
    path = installed_path()
    before, after = release_data.update(source, path, sha256=sha256, key=key)
    if output != "table":
        print(document({"previous_version": before, "version": after}, output).rstrip())
    elif before == after:
        print(f"Release data {after} is already in use.")
    else:
        print(f"Installed release data {after} (was {before}) in {path}.")
        print("Restart running pawl servers and workers to use it.")
    return exit_codes.DONE
