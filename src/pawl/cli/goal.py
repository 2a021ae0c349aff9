"""Parse and validate the options of `pawl plan`."""

from collections.abc import Sequence
from typing import cast, get_args

from pawl.app.planning.goal import PARTS, Goal
from pawl.app.planning.releases import is_release
from pawl.core.model.errors import ConfigError
from pawl.core.model.plan import KEEP
from pawl.core.model.settings.hooks import RebootPolicy
from pawl.core.model.upgrade_record import Part
from pawl.core.model.version import Minor, Version, release_prefix
from pawl.core.planning.rollback.target import RollbackRequest


def parse_goal(
    *,
    to: str = "",
    etcd: str = "",
    only: Sequence[str] = (),
    pool: str = "",
    single_step: bool = False,
    allow_untested: bool = False,
    release: Sequence[str] = (),
    containerd: str = "",
    hook: Sequence[str] = (),
    reboot: RebootPolicy | None = None,
    node: Sequence[str] = (),
    confirm_nodes: bool = False,
    renew_certificates: bool = False,
    defragment_etcd: bool = False,
    command: str = "pawl plan",
    needs_target: bool = True,
    known_parts: Sequence[Part] = PARTS,
) -> Goal:
    """Convert the options of `pawl plan` to a `Goal`, which describes the requested upgrade. Raises
    ConfigError listing every problem."""
    problems: list[str] = []
    version = "" if etcd == KEEP else etcd
    problems += containerd_problems(containerd)
    maintains_nodes = hook or containerd or reboot in ("if-required", "always")
    has_work = to or version or maintains_nodes or renew_certificates or defragment_etcd
    if needs_target and not has_work:
        work = "--hook, --reboot, --containerd, --renew-certificates or --defragment-etcd"
        problems.append(
            f"specify the work to do with {work}"
            if command == "pawl maintain"
            else f"specify a target: --to 1.37 (Kubernetes), --etcd 3.6, or maintenance ({work})"
        )
    nodes = tuple(sorted({*_split_values(node)}))
    if node and not nodes:  # an unset shell variable must not select every node
        problems.append("--node: specify the name of a node")
    selector = "--node" if nodes else "--pool" if pool else ""
    for name, text, product, major in (
        ("--to", to, "Kubernetes", 1),
        ("--etcd", version, "etcd", 3),
    ):
        if text and not _is_version(text):
            problems.append(
                f"{name} {text} is neither a minor version (1.37) nor a release (1.37.0)"
            )
        elif text and Minor.parse(text).major != major:
            problems.append(f"{name} {text} is invalid: {product} versions begin with {major}.")
    chosen: list[Part] = []
    for word in _split_values(only):
        if word not in known_parts:
            problems.append(f"--only {word}: must be one of {', '.join(known_parts)}")
        else:
            chosen.append(cast("Part", word))
    if selector and chosen and "nodes" not in chosen:
        problems.append(f"{selector} selects nodes, but --only excludes nodes")
    implies_nodes = selector and (to or version or not needs_target) and not chosen
    parts: tuple[Part, ...] = ("nodes",) if implies_nodes else tuple(chosen)
    option_parts: tuple[tuple[str, set[Part]], ...] = (
        (f"--etcd {etcd}" if version else "", {"etcd"}),
        (f"--to {to}" if to else "", set(known_parts) - {"etcd"}),
        (f"--containerd {containerd}" if containerd else "", {"nodes"}),
        (f"--hook {hook[0]}" if hook else "", {"nodes"}),
        (f"--reboot {reboot}" if reboot not in (None, "never") else "", {"nodes"}),
    )
    problems += [
        f"{option}: {'--only' if chosen else selector} excludes {' and '.join(sorted(affected))}"
        for option, affected in option_parts
        if option and parts and affected.isdisjoint(parts)
    ]
    releases: dict[str, str] = {}
    for word in _split_values(release):
        minor, _, exact = word.partition("=")
        if not (minor.count(".") == 1 and _is_version(minor) and is_release(exact)):
            problems.append(f"--release {word}: expected MINOR=RELEASE, for example 1.37=1.37.3")
        elif Version.parse(exact).minor_line != Minor.parse(minor):
            problems.append(f"--release {word}: {exact} is not a release of {minor}")
        else:
            releases[minor] = exact
    if problems:
        raise ConfigError(command, problems)
    return Goal(
        kubernetes=to,
        etcd=etcd,
        only=parts,
        pool=pool,
        single_step=single_step,
        allow_untested=allow_untested,
        releases=releases,
        containerd=containerd.removeprefix("v"),
        hooks=tuple(hook),
        reboot=reboot,
        nodes=nodes,
        confirm_nodes=confirm_nodes,
        renew_certificates=renew_certificates,
        defragment_etcd=defragment_etcd,
    )


def parse_rollback(
    run: str,
    *,
    to: str,
    etcd: str,
    only: Sequence[str],
    pool: str,
    node: Sequence[str],
    restore: str,
    emulate: bool,
) -> RollbackRequest:
    """Convert the options of `pawl rollback`. Raises ConfigError listing every problem."""
    command = "pawl rollback"
    if restore and (to or etcd or only or pool or node):
        problem = "--restore applies to the whole cluster, so omit --to, --etcd and any selection"
        raise ConfigError(command, [problem])
    if emulate and (
        restore or etcd not in ("", KEEP) or pool or node or {*only} - {"control-plane"}
    ):
        problem = "--emulate changes only the control plane, so combine it only with --to"
        raise ConfigError(command, [problem])
    goal = parse_goal(
        to=to,
        etcd=etcd,
        only=only,
        pool=pool,
        node=node,
        command=command,
        needs_target=False,
        known_parts=get_args(Part),
    )
    return RollbackRequest(
        run=run,
        kubernetes=to,
        etcd=etcd,
        only=goal.only,
        pool=pool,
        nodes=goal.nodes,
        snapshot=restore,
        emulate=emulate,
    )


def containerd_problems(text: str) -> list[str]:
    """Return what is wrong with the value of `--containerd`, which may be empty."""
    release = text.removeprefix("v")
    if text and (not release or release_prefix(release) != release):
        return [f"--containerd {text}: specify an exact release, such as 2.1.9"]
    if text and Version.parse(release) < Version(1, 6, 0):
        return [f"--containerd {text}: pawl installs containerd 1.6.0 or newer"]
    return []


def _split_values(values: Sequence[str]) -> list[str]:
    """Flatten repeated and comma-separated option values into one list."""
    return [w.strip() for v in values for w in v.split(",") if w.strip()]


def _is_version(text: str) -> bool:
    try:
        Minor.parse(text)
    except ValueError:
        return False
    return True
