"""`pawl knowledge`: show the release data that the checks use, with the source of each row."""

from __future__ import annotations

from typing import Annotated

from cyclopts import App, Parameter

from pawl.cli import exit_codes
from pawl.cli.options import Corrections, Output
from pawl.cli.tabular import cell, emit, print_table
from pawl.core.model.plural import counted
from pawl.core.release_data.rows import minor_sort_key

app = App(
    name="knowledge",
    help="Show the release data that the checks use, derived from upstream source code "
    "(docs/project/release-tables.md).",
)


@app.command
def removals(
    *,
    since: Annotated[
        str, Parameter(name="--from", help="Only list APIs removed after this minor version.")
    ] = "",
    to: Annotated[
        str, Parameter(help="Only list APIs removed in or before this minor version.")
    ] = "",
    subresources: Annotated[
        bool, Parameter(help="Include subresource kinds.", negative=())
    ] = False,
    output: Output = "table",
    corrections: Corrections = (),
) -> int:
    """List removed APIs and their replacements.

    For example:

        pawl knowledge removals --from 1.24 --to 1.25
        pawl knowledge removals -o json
    """
    from pawl.app.check.release_data import load_release_data
    from pawl.core.release_data import queries

    release_data = load_release_data(corrections)
    since, to = queries.require_known_range(release_data, since, to)
    rows = queries.removals(release_data, since, to, subresources=subresources)
    emit(
        rows,
        (
            "group",
            "version",
            "kind",
            "default_served",
            "removed",
            "replacement",
            "field_compatible",
        ),
        output,
    )
    return 0


@app.command
def storage_versions(
    *,
    to: Annotated[
        str, Parameter(help="Only list storage versions that this minor version cannot read.")
    ] = "",
    output: Output = "table",
    corrections: Corrections = (),
) -> int:
    """List etcd storage versions that newer API servers can no longer read.

    For example:

        pawl knowledge storage-versions --to 1.37
    """
    from pawl.app.check.release_data import load_release_data
    from pawl.core.release_data import queries

    release_data = load_release_data(corrections)
    to = queries.require_known_minor(release_data, to) if to else ""
    columns = ("group", "version", "kind", "removed", "unreadable")
    emit(queries.unreadable_storage_versions(release_data, to), columns, output)
    return 0


@app.command
def gates(
    *,
    removed: Annotated[
        bool, Parameter(help="Only list removed feature gates.", negative=())
    ] = False,
    at: Annotated[str, Parameter(help="Show the feature gates as of this minor version.")] = "",
    output: Output = "table",
    corrections: Corrections = (),
) -> int:
    """List feature gates with their stage and default, and when they were locked or removed.

    For example:

        pawl knowledge gates --removed --at 1.37
        pawl knowledge gates -o json
    """
    from pawl.app.check.release_data import load_release_data
    from pawl.core.release_data import queries

    release_data = load_release_data(corrections)
    minor = queries.require_known_minor(release_data, at) if at else release_data.newest
    minor_key = minor_sort_key(minor)
    rows = list(release_data.gates)
    if removed:
        rows = [g for g in rows if minor_sort_key(g.removed) <= minor_key]
    elif at:
        rows = [g for g in rows if g.at(minor_key) and minor_sort_key(g.removed) > minor_key]
    if output == "table":
        stages = [g.at(minor_key) or g.stages[-1] for g in rows]
        print_table(
            [
                [g.name, s.stage, cell(s.default), s.minor, cell(g.locked), cell(g.removed)]
                for g, s in zip(rows, stages, strict=True)
            ],
            ("name", "stage", "default", "since", "locked", "removed"),
        )
    else:
        emit(rows, (), output)
    return 0


@app.command
def flags(
    component: Annotated[str, Parameter(help="Component name, such as kubelet or etcd.")] = "",
    /,
    *,
    removed: Annotated[bool, Parameter(help="Only list removed flags.", negative=())] = False,
    output: Output = "table",
    corrections: Corrections = (),
) -> int:
    """List Kubernetes and etcd flags, and when they were added, deprecated or removed.

    For example:

        pawl knowledge flags kubelet --removed
        pawl knowledge flags etcd -o json
    """
    from pawl.app.check.release_data import load_release_data
    from pawl.core.model.errors import ConfigError

    release_data = load_release_data(corrections)
    components = sorted({f.component for f in release_data.flags})
    if component and component not in components:
        raise ConfigError(
            "pawl knowledge flags",
            [f"unknown component {component!r}; expected one of: {', '.join(components)}"],
        )
    rows = [
        f
        for f in release_data.flags
        if (not component or f.component == component) and (not removed or f.removed)
    ]
    emit(rows, ("component", "flag", "added", "deprecated", "removed", "type"), output)
    return 0


@app.command
def fields(*, output: Output = "table", corrections: Corrections = ()) -> int:
    """List API fields that were removed or became required in kinds that are still served.

    For example:

        pawl knowledge fields -o json
    """
    from pawl.app.check.release_data import load_release_data

    rows = load_release_data(corrections).fields
    if output == "table":
        print_table(
            [
                [r.minor, r.change, kind.strip("/"), path]
                for r in rows
                for kind, paths in r.where.items()
                for path in paths
            ],
            ("minor", "change", "kind", "path"),
        )
    else:
        emit(rows, (), output)
    return 0


def _add_table_command(name: str, summary: str, *columns: str, corrected: bool = False) -> None:
    """Register a command that prints one table of the release data.

    Args:
        summary: The command's help text.
        corrected: Whether the command accepts --corrections.
    """

    def show(*, output: Output = "table", corrections: Corrections = ()) -> int:
        from pawl.app.check.release_data import load_release_data

        emit(getattr(load_release_data(corrections), name.replace("-", "_")), columns, output)
        return 0

    def show_shipped(*, output: Output = "table") -> int:
        return show(output=output)

    command = show if corrected else show_shipped
    command.__doc__ = f"{summary}\n\nFor example:\n\n    pawl knowledge {name}\n"
    app.command(command, name=name)


_add_table_command(
    "releases",
    "List Kubernetes and etcd minor versions with release date, end of life and latest patch.",
    *("project", "minor", "released", "maintenance", "end_of_life", "latest", "latest_released"),
    corrected=True,
)
_add_table_command(
    "requirements",
    "List each minor version's requirements for etcd, the kernel, cgroups and container runtime.",
    *("on", "minor", "requirement", "value", "source"),
    corrected=True,
)
_add_table_command(
    "plugins",
    "List admission plugins, and when they were added or removed.",
    *("plugin", "added", "removed", "default"),
)
_add_table_command(
    "configurations",
    "List component configuration kinds, and when they were added or removed.",
    *("group", "version", "kind", "added", "removed"),
)
_add_table_command(
    "in-tree",
    "List in-tree volume plugins and cloud providers, and when they were added or removed.",
    *("what", "name", "added", "removed"),
)
_add_table_command(
    "disagreements",
    "List conflicts between the sources of the release data, and which value pawl uses.",
    *("table", "subject", "minor", "rejected", "used"),
)


@app.command
def coverage(
    *,
    target: Annotated[str, Parameter(help="Kubernetes minor version, such as 1.37.")],
    output: Output = "table",
    corrections: Corrections = (),
) -> int:
    """Show the completeness, sources and date of the release data for a minor version.

    Fails if the release data does not cover the version.

    For example:

        pawl knowledge coverage --target 1.37
    """
    from pawl.app.check.release_data import load_release_data
    from pawl.core.release_data import queries

    result = queries.coverage(load_release_data(corrections), target)
    if output != "table":
        emit([result], (), output)
    else:
        print(f"Kubernetes {result.target}: {result.verdict} (as of {result.as_of})")
        print_table([[what, str(n)] for what, n in result.removed.items()], ("removed", "count"))
        print("\nsources:")
        for name, version in result.sources.items():
            print(f"  {name} {version}")
        if result.disagreements:
            print(f"{counted(result.disagreements, 'disagreement')}: pawl knowledge disagreements")
    return exit_codes.INCOMPLETE if result.missing else exit_codes.DONE
