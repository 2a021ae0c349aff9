"""`pawl check inventory`: list Kubernetes API clients, their owners and their upgrade
compatibility."""

import sys
from pathlib import Path
from typing import Annotated, Literal

from cyclopts import Parameter
lazy import anyio

from pawl.cli import exit_codes
from pawl.cli.options import OUTPUT, ConfigFile, Context, Kubeconfig, Waivers
from pawl.cli.tabular import document, print_table
from pawl.core.model.errors import ConfigError
from pawl.core.model.similar_findings import merge_similar, merge_unread
lazy from pawl.app.check.api_only import open_cluster
lazy from pawl.app.check.inventory import load_ownership, take_inventory
lazy from pawl.app.check.waivers import load
lazy from pawl.check.inventory import render
lazy from pawl.check.inventory.report import Inventory
lazy from pawl.check.ports.scan import AuditLogs
lazy from pawl.core.adapters.go_binary import binaries
lazy from pawl.core.formats.go_build_info import Binary, client_go_minor
lazy from pawl.core.release_data.queries import require_known_minor
lazy from pawl.core.release_data.store import default_release_data

Output = Literal["table", "json", "yaml", "csv", "markdown", "html"]
OWNERS = "owners.yaml"


def inventory(
    *,
    to: Annotated[
        str, Parameter(help="Target minor version, such as 1.37 (default: the next minor version).")
    ] = "",
    config: ConfigFile = None,
    kubeconfig: Kubeconfig = None,
    context: Context = "",
    hosts: Annotated[
        bool, Parameter(help="Read audit logs and binaries on the hosts listed in pawl.yaml.")
    ] = True,
    audit: Annotated[
        tuple[Path, ...], Parameter(help="Local audit log file to read; repeatable.", negative=())
    ] = (),
    audit_days: Annotated[
        float, Parameter(help="Number of days of rotated audit logs to read.")
    ] = 7.0,
    owners: Annotated[
        Path | None, Parameter(help=f"Ownership file (default: findings.owners, or {OWNERS}).")
    ] = None,
    addons: Annotated[
        tuple[Path, ...],
        Parameter(help="File with additional add-on compatibility data; repeatable.", negative=()),
    ] = (),
    waivers: Waivers = None,
    binary: Annotated[
        tuple[Path, ...],
        Parameter(
            help="Only show the Go build information of this executable or image archive.",
            negative=(),
        ),
    ] = (),
    output: Annotated[Output, OUTPUT] = "table",
) -> int:
    """List Kubernetes API clients with their owner, chart, library and upgrade compatibility.

    Reads RBAC objects, workloads, Helm releases (but not their values) and CRDs. pawl also reads
    audit logs and the binaries that pods run, if it has access to them. This command is read-only.

    Exit codes: 0 no findings, 1 warnings, 2 blockers, 3 a source could not be read, 4 error.

    For example:

        pawl check inventory --to 1.37
        pawl check inventory --to 1.37 --audit audit.log -o csv > clients.csv
        pawl check inventory --to 1.37 --kubeconfig ~/.kube/config
        pawl check inventory --to 1.37 -o html > inventory.html
        pawl check inventory --binary ./controller --binary image.tar
    """
    if binary:
        return print_build_info(binary, output)
    default_owners = OWNERS if Path(OWNERS).exists() else ""
    logs = AuditLogs(files=audit, days=audit_days)
    if to:  # validate the target before reading the cluster
        require_known_minor(default_release_data(), to)

    async def run() -> Inventory:
        async with open_cluster(config, kubeconfig, context) as cluster:
            default_waivers = Path(cluster.config.findings.waivers)
            return await take_inventory(
                cluster,
                await cluster.observe() if hosts and not (kubeconfig or context) else None,
                to,
                owners=load_ownership(owners or cluster.config.findings.owners or default_owners),
                waivers=load(default_waivers, waivers),
                addons=addons,
                logs=logs,
            )

    result = anyio.run(run)
    if output == "table":
        print_inventory(result)
    elif output == "json" or output == "yaml":
        sys.stdout.write(document(result, output))
    else:
        formats = {"csv": render.as_csv, "markdown": render.markdown, "html": render.page}
        sys.stdout.write(formats[output](result))
    return result.exit_code


def print_inventory(result: Inventory) -> None:
    if result.clients:
        rows = [render.row(c) for c in result.clients]
        print_table([[row[c] for c in render.COLUMNS] for row in rows], render.COLUMNS)
        print()
    messages = []
    for f in result.findings:
        subject, _, text = f.sentence().partition(": ")
        messages.append((f"{f.severity}: {subject}", text + f"\n  {f.waived}" * bool(f.waived)))
    for subject, text in merge_similar(messages):
        print(f"{subject}: {text}")
    for question in result.questions:
        print(f"question: {question}")
    for source, why in merge_unread(result.unread):
        print(f"not read: {source}: {why}")
    for note in result.notes:
        print(f"note: {note}")
    print(render.summary(result))


def print_build_info(paths: tuple[Path, ...], output: Output) -> int:
    """Print the Go build information of local files, and return the exit code.

    Files without build information are reported on stderr, and the exit code is then 3.

    Raises:
        ConfigError: None of the files contains build information.
    """
    if output not in ("table", "json", "yaml"):
        raise ConfigError("pawl check inventory --binary", ["only supports -o table, json or yaml"])
    build_info: list[Binary] = []
    errors: list[ConfigError] = []
    for path in paths:
        try:
            build_info += binaries(path)
        except ConfigError as error:
            errors.append(error)
    if errors and not build_info:
        raise errors[0]
    for failure in errors:
        print(f"pawl: {failure}", file=sys.stderr)
    code = exit_codes.INCOMPLETE if errors else exit_codes.DONE
    if output != "table":
        sys.stdout.write(document(build_info, output))
        return code
    headers = ("path", "main", "version", "go", "client_go", "kubernetes", "controller_runtime")
    print_table(
        [
            [b.path, b.main, b.main_version or "-", b.go, b.client_go or "-",
             client_go_minor(b.client_go) or "-", b.controller_runtime or "-"]
            for b in build_info
        ],
        headers,
    )  # fmt: skip
    return code
