"""Build the environment of child processes, without the sudo password or another cluster."""

from collections.abc import Collection, Mapping

SUDO_PASSWORD_VARIABLE = "PAWL_SUDO_PASSWORD"
NO_CLUSTER = "/dev/null"
"""An empty kubeconfig. Without $KUBECONFIG, a child process would use ~/.kube/config."""
IN_CLUSTER = "KUBERNETES_SERVICE_"
"""The prefix of the variables that select the cluster of the pod in which pawl runs."""
_CLUSTER_OVERRIDES: tuple[str, ...] = ("HELM_KUBE", "K8S_AUTH_", "KUBERNETES_MASTER", IN_CLUSTER)
"""Prefixes of the variables with which Helm, Ansible and client-go select a server or a user."""
_PROVIDER_SELECTORS = ("KUBE_CONFIG", "KUBE_CONFIG_PATH", "KUBE_CONFIG_PATHS", "KUBE_HOST")
"""The variables from which Terraform's kubernetes, helm and kubectl providers take a server."""
_PROVIDER_SETTINGS = (
    "KUBE_CONFIG", "KUBE_HOST", "KUBE_CTX", "KUBE_USER", "KUBE_PASSWORD", "KUBE_TOKEN",
    "KUBE_CLIENT_", "KUBE_CLUSTER_CA_", "KUBE_INSECURE", "KUBE_TLS_", "KUBE_PROXY_URL",
)  # fmt: skip
"""Prefixes of all connection variables of those providers (their "Argument Reference")."""


def without_sudo_password(environment: Mapping[str, str]) -> dict[str, str]:
    """Return a copy of the environment that can be passed to a child process."""
    return {name: value for name, value in environment.items() if name != SUDO_PASSWORD_VARIABLE}


def for_cluster(
    environment: Mapping[str, str], kubeconfig: str, kept: Collection[str] = ()
) -> dict[str, str]:
    """Return the environment for a child process that must use the cluster of `kubeconfig`.

    `kept` names the variables that keep their value, although they can select another cluster.
    """
    removed, added = _CLUSTER_OVERRIDES, {"KUBECONFIG": kubeconfig}
    # Otherwise, the module names its own connection, and may need KUBE_CTX or KUBE_TOKEN for it.
    selectors = {name for name in _PROVIDER_SELECTORS if environment.get(name)}
    if selectors and selectors.isdisjoint(kept):
        removed += _PROVIDER_SETTINGS
        added["KUBE_CONFIG_PATH"] = kubeconfig  # The providers ignore KUBECONFIG.
    inherited = {
        name: value
        for name, value in without_sudo_password(environment).items()
        if name in kept or not name.startswith(removed)
    }
    return inherited | added
