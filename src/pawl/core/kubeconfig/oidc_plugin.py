"""The credential plugin through which child processes share the OIDC login of a kubeconfig."""

import json
import sys
import time
from pathlib import Path

from pawl.core.kubeconfig.credential import CredentialsUnavailable
from pawl.core.kubeconfig.oidc import oidc_credential
from pawl.core.kubeconfig.pinned import OIDC_PLUGIN_API


def main(kubeconfig: str, user: str) -> None:
    """Print the user's ID token as an ExecCredential."""
    try:
        credential = oidc_credential(Path(kubeconfig), user)
    except CredentialsUnavailable as error:
        sys.exit(str(error))
    status = {
        "token": credential.authorization.removeprefix("Bearer "),
        "expirationTimestamp": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(credential.expires)),
    }
    result = {"apiVersion": OIDC_PLUGIN_API, "kind": "ExecCredential", "status": status}
    json.dump(result, sys.stdout)


if __name__ == "__main__":
    main(*sys.argv[1:])
