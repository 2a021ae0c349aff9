"""Generate a control plane node's static pods with a local kubeadm binary, in a sandbox."""

from pathlib import Path

from pawl.core.adapters.hosts.runtimes.manifest import Manifest
from pawl.core.adapters.kube import kubeadm_config
from pawl.core.adapters.kubeadm.commands import CONFIG_FILE
from pawl.core.adapters.kubeadm.rendering import run_in_directory, sandbox_directory
from pawl.core.model.errors import Unreachable
from pawl.core.model.settings.layout import CONTROL_PLANE
from pawl.core.model.text import single_line
from pawl.core.model.version import Minor
from pawl.core.model.version_table import KUBEADM_PHASE_DRY_RUN_SINCE
from pawl.core.ports.inuse import GeneratedPod


async def generate(kubeadm: Path, config: str, version: str) -> tuple[GeneratedPod, ...]:
    """Return the static pods that kubeadm `version` generates from a ClusterConfiguration.

    Raises:
        Unreachable: kubeadm has failed.
        StepFailed: The configuration is not valid YAML.
    """
    phases: dict[str, tuple[str, ...]] = {"control-plane all": CONTROL_PLANE}
    has_dry_run = Minor.parse(version) >= KUBEADM_PHASE_DRY_RUN_SINCE
    if has_dry_run and not kubeadm_config.parse_state(config).external_etcd:
        phases["etcd local"] = ("etcd",)
    pods = []
    files = {CONFIG_FILE: kubeadm_config.for_listing_images(config, version)}
    with sandbox_directory(files) as directory:
        for phase, components in phases.items():
            arguments = ["init", "phase", *phase.split(), "--dry-run", f"--config={CONFIG_FILE}"]
            _, errors = await run_in_directory(str(kubeadm), arguments, directory)
            pods += [_read(Path(directory), component, errors) for component in components]
    return tuple(pods)


def _read(directory: Path, component: str, errors: str) -> GeneratedPod:
    file = next(directory.rglob(f"{component}.yaml"), None)  # Older releases add a subdirectory.
    if file is None:
        lines = [line for line in errors.splitlines() if not line.startswith("To see")]
        cause = single_line(lines[-1])[:300] if lines else "it wrote no manifest"
        raise Unreachable(f"a dry run of kubeadm failed: {cause}")
    manifest = Manifest(file.read_text(), component)
    return GeneratedPod(component=component, image=manifest.image, flags=manifest.flags)
