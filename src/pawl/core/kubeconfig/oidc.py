"""The `oidc` auth provider of kubeconfigs (k8s.io/client-go, plugin/pkg/client/auth/oidc).

An identity provider may accept each refresh token only once. Like kubectl, pawl therefore saves the
new tokens in the kubeconfig. A lock keeps pawl and the prober from refreshing at the same time.
"""

import base64
import fcntl
import os
import tempfile
from pathlib import Path
from typing import Any
from urllib.parse import quote_plus

import httpx2

from pawl.core.documents.writing import dump
from pawl.core.kubeconfig.credential import Credential, CredentialsUnavailable
from pawl.core.kubeconfig.files import TOKEN_SOURCE, entry_of, read_document
from pawl.core.kubeconfig.http_clients import http_client
from pawl.core.kubeconfig.tls import client_context
from pawl.core.model.errors import ConfigError
from pawl.core.model.json_input import decode_json
from pawl.core.model.redaction import redact

EXPIRY_MARGIN_SECONDS = 10
"""An ID token is refreshed this long before it expires (client-go's `expiryDelta`)."""
REQUEST_SECONDS = 30.0


def oidc_credential(kubeconfig: Path, user: str) -> Credential:
    """Return the user's ID token, and refresh it first if it has expired. This blocks.

    Raises:
        CredentialsUnavailable: The token cannot be refreshed or saved.
    """
    path = source = kubeconfig.resolve()
    try:
        saved = _settings(read_document(path), user)
        if (original := Path(saved.get(TOKEN_SOURCE, path))).is_file():
            source = original.resolve()
        lock = os.open(source.parent, os.O_RDONLY)  # saving replaces the file itself
        try:
            fcntl.flock(lock, fcntl.LOCK_EX)
            settings = _settings(read_document(source), user)
            if any(settings.get(key) != saved.get(key) for key in ("idp-issuer-url", "client-id")):
                raise ValueError(f"its issuer or client differs from the one in {path}")
            tokens = {k: settings[k] for k in ("id-token", "refresh-token") if settings.get(k)}
            if "id-token" not in tokens or _parse(tokens["id-token"]).is_expired:
                tokens = _refresh(settings, source.parent)
            for file in dict.fromkeys((source, path)):
                _save(file, user, tokens)
            return _parse(tokens["id-token"])
        finally:
            os.close(lock)
    except (LookupError, TypeError, AttributeError) as error:
        why = f"a required field is missing or invalid ({error})"
    except (OSError, ValueError, ConfigError, httpx2.HTTPError, httpx2.InvalidURL) as error:
        why = redact(str(error)) or type(error).__name__
    raise CredentialsUnavailable(
        f"the OIDC login of the user {user} in {source} failed: {why}. Log in again, "
        "and check that `kubectl get nodes` works with this kubeconfig"
    )


def _settings(document: dict[str, Any], user: str) -> dict[str, str]:
    settings: dict[str, str] = entry_of(document, "user", user)["auth-provider"]["config"]
    return settings


def _parse(id_token: str) -> Credential:
    """Read the expiration of an ID token. The API server verifies the signature."""
    if id_token.count(".") != 2:
        raise ValueError("its ID token is not a JWT")
    claims = decode_json(base64.urlsafe_b64decode(id_token.split(".")[1] + "=="))
    return Credential(f"Bearer {id_token}", expires=float(claims["exp"]) - EXPIRY_MARGIN_SECONDS)


def _refresh(settings: dict[str, str], directory: Path) -> dict[str, str]:
    """Exchange the refresh token (RFC 6749, section 6), and return the settings to update."""
    if not (refresh_token := settings.get("refresh-token")):
        raise ValueError("its ID token has expired, and it has no refresh token")
    issuer, ca = settings["idp-issuer-url"].rstrip("/"), settings.get("idp-certificate-authority")
    tls = client_context(
        ca_file=directory / ca if ca else "",
        ca_pem=base64.b64decode(settings.get("idp-certificate-authority-data", "")).decode(),
    )
    client_id, secret = settings["client-id"], settings.get("client-secret", "")
    form = {"grant_type": "refresh_token", "refresh_token": refresh_token}
    with http_client(tls, timeout=REQUEST_SECONDS) as client:
        discovery = client.get(f"{issuer}/.well-known/openid-configuration", follow_redirects=True)
        endpoint = _body(discovery)["token_endpoint"]
        if httpx2.URL(endpoint).scheme not in ("https", httpx2.URL(issuer).scheme):
            raise ValueError("the issuer's token endpoint does not use HTTPS")
        # Like golang.org/x/oauth2, try both client authentication methods.
        response = client.post(
            endpoint, data=form, auth=(quote_plus(client_id), quote_plus(secret))
        )
        if not response.is_success:
            form |= {"client_id": client_id} | ({"client_secret": secret} if secret else {})
            response = client.post(endpoint, data=form)
    body = _body(response)
    return {
        "id-token": body["id_token"],
        "refresh-token": body.get("refresh_token") or refresh_token,
    }


def _body(response: httpx2.Response) -> Any:
    if not response.is_success:
        raise ValueError(f"{response.url} returned HTTP {response.status_code}")
    return decode_json(response.content)


def _save(path: Path, user: str, tokens: dict[str, str]) -> None:
    """Update a user's tokens in a kubeconfig atomically, if they have changed."""
    document = read_document(path)
    settings = _settings(document, user)
    if tokens.items() <= settings.items():
        return
    settings.update(tokens)
    with tempfile.NamedTemporaryFile("w", dir=path.parent, prefix=".pawl-", delete=False) as file:
        if os.geteuid() == 0:  # keep the owner under sudo
            os.fchown(file.fileno(), path.stat().st_uid, path.stat().st_gid)
        file.write(dump(document))
        file.flush()
        os.fsync(file.fileno())
    os.replace(file.name, path)
