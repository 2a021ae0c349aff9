"""Only verified, valid and newer release data is installed, and pawl then uses it."""

from __future__ import annotations

import hashlib
import json
import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from pawl.app.release_data import TRUSTED_KEY, status, update
from pawl.core.model.errors import ArtifactError, ConfigError, Refused, Unreachable
from pawl.core.release_data import bundle
from pawl.core.release_data.checksums import published_checksums
from pawl.core.release_data.store import default_release_data
from support.fake_releases import release_server

BUILT_IN = bundle.built_in().version
SIGNER = Ed25519PrivateKey.generate()
Edit = Callable[[dict[str, Any]], object]


class Publisher:
    """Publishes signed bundles in one directory and installs them in another."""

    def __init__(self, root: Path) -> None:
        self.file, self.key = root / "bundle.json", root / "publisher.pem"
        self.installed = root / "data" / "release-data.json"
        pem = SIGNER.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
        self.key.write_bytes(pem)

    def publish(self, newer_by: int = 1, edit: Edit = len, signer: Any = SIGNER) -> None:
        document = json.loads(bundle.pack()) | {"version": BUILT_IN + newer_by}
        edit(document)
        self.file.write_text(json.dumps(document))
        Path(f"{self.file}.sig").write_bytes(signer.sign(self.file.read_bytes()))

    def install(self) -> tuple[int, int]:
        return update(str(self.file), self.installed, key=self.key)


@pytest.fixture
def site(tmp_path: Path) -> Publisher:
    return Publisher(tmp_path)


def test_signed_bundle_is_installed_once(site: Publisher) -> None:
    site.publish()
    assert site.install() == (BUILT_IN, BUILT_IN + 1)
    assert site.install() == (BUILT_IN + 1, BUILT_IN + 1)
    assert list(site.installed.parent.iterdir()) == [site.installed]
    assert site.installed.read_bytes() == site.file.read_bytes()


def test_url_is_verified_with_the_trusted_key_and_needs_tls(site: Publisher) -> None:
    site.publish()
    site.installed.parent.mkdir(mode=0o755)
    site.key.rename(site.installed.with_name(TRUSTED_KEY)).chmod(0o644)
    with release_server(site.file.parent) as address:
        assert update(f"{address}/bundle.json", site.installed)[1] == BUILT_IN + 1
    with pytest.raises(Unreachable, match="use https") as caught:
        update("http://ana:secret@mirror.invalid/bundle.json", site.installed)
    assert "secret" not in str(caught.value)


def test_pinned_checksum_replaces_the_signature(site: Publisher) -> None:
    site.publish()
    Path(f"{site.file}.sig").unlink()
    with pytest.raises(ArtifactError, match="no such file"):
        site.install()
    with pytest.raises(ArtifactError, match="its SHA-256 is"):
        update(str(site.file), site.installed, sha256="0" * 64)
    digest = hashlib.sha256(site.file.read_bytes()).hexdigest()
    assert update(str(site.file), site.installed, sha256=digest)[1] == BUILT_IN + 1


def test_unverified_bundle_is_neither_parsed_nor_installed(site: Publisher) -> None:
    site.publish(signer=Ed25519PrivateKey.generate())
    with pytest.raises(ConfigError, match="--key FILE or --sha256"):
        update(str(site.file), site.installed)
    with pytest.raises(ArtifactError, match="signature does not match"):
        site.install()
    site.file.write_text("not JSON")
    with pytest.raises(ArtifactError, match="signature does not match"):
        site.install()
    assert not site.installed.parent.exists()


def test_downgrade_is_refused(site: Publisher) -> None:
    site.publish(-1)
    with pytest.raises(Refused, match="PAWL-K009"):
        site.install()
    site.publish(2)
    site.install()
    kept = site.installed.read_bytes()
    site.publish(1)
    with pytest.raises(Refused, match="PAWL-K009"):
        site.install()
    assert site.installed.read_bytes() == kept


INVALID: dict[str, Edit] = {
    "schema": lambda d: d.update(schema=bundle.SCHEMA + 1),
    "kind": lambda d: d.update(kind="something-else"),
    "path as table": lambda d: d["tables"].update({"../../.bashrc": []}),
    "missing table": lambda d: d["tables"].pop("flags"),
    "path as version": lambda d: d["tables"]["releases"][-1].update(latest="../../x"),
    "checksum": lambda d: d["tables"]["checksums"][0].update(archive="md5:00"),
    "unknown etcd rule field": lambda d: d["tables"]["etcd_rules"]["bad"][0].update(unless="x"),
    "no sources": lambda d: d["tables"].update(sources=[]),
    "no APIs": lambda d: d["tables"].update(apis=[]),
    "lost flag": lambda d: d["tables"]["flags"].pop(),
    "lost note": lambda d: d["tables"]["notes"].pop(0),
    "lost etcd bug": lambda d: d["tables"]["etcd_rules"]["bad"].pop(),
    "no Corefile rules": lambda d: d["tables"]["corefile"].update(rows=[]),
    "lost removals": lambda d: [row.update(removed="") for row in d["tables"]["gates"]],
}


@pytest.mark.parametrize("case", INVALID)
def test_invalid_bundle_is_rejected_although_it_is_signed(site: Publisher, case: str) -> None:
    site.publish(edit=INVALID[case])
    with pytest.raises(ArtifactError, match="cannot use the release data"):
        site.install()
    assert not site.installed.parent.exists()


def test_bundle_can_correct_a_built_in_rule(site: Publisher) -> None:
    site.publish(edit=lambda d: d["tables"]["notes"][0].update(id="1-abcdef", text="Corrected."))
    assert site.install()[1] == BUILT_IN + 1


@pytest.mark.parametrize("writable", ["file", "directory"])
def test_data_that_others_can_write_is_not_used(site: Publisher, writable: str) -> None:
    site.publish()
    site.install()
    (site.installed if writable == "file" else site.installed.parent).chmod(0o775)
    with pytest.raises(ConfigError, match="other users can modify this path"):
        bundle.load(site.installed)


def test_built_in_data_takes_over_after_an_upgrade_of_pawl(site: Publisher) -> None:
    for newer_by, edit in ((0, len), (1, INVALID["schema"])):
        site.publish(newer_by, edit)
        site.file.chmod(0o644)
        assert bundle.load(site.file) is None


def test_status_reports_outdated_data() -> None:
    assert not status(default_release_data().as_of).outdated
    assert status("2099-01-01").outdated


PROBE = """
from pawl.app.release_data import status
from pawl.core.release_data.checksums import published_checksums
from pawl.core.model.version import Version
from pawl.core.preflight import etcd

print(status("2030-01-01").etcd, etcd.known_bugs(Version(3, 7, 98))[0].fault)
for version in ("3.7.99", "3.6.14"):
    print(published_checksums("etcd", version, "linux-amd64").archive)
"""


def test_installed_data_is_used_but_cannot_replace_built_in_checksums(site: Publisher) -> None:
    checksum = f"sha256:{'a' * 64}"

    def edit(document: dict[str, Any]) -> None:
        tables = document["tables"]
        tables["releases"][-1]["latest"] = f"{tables['releases'][-1]['minor']}.99"
        bug = {"first": "3.7.98", "last": "3.7.98", "fault": "crashes", "source": "test"}
        tables["etcd_rules"]["bad"].append(bug)
        row = {"project": "etcd", "platform": "linux-amd64", "archive": checksum, "source": "test"}
        tables["checksums"] += [row | {"version": version} for version in ("3.7.99", "3.6.14")]

    def python(*arguments: str) -> str:
        environment = os.environ | {"PAWL_DATA": str(site.installed.parent)}
        return subprocess.check_output([sys.executable, *arguments], env=environment, text=True)

    site.publish(edit=edit)
    output = python(
        "-m", "pawl", "artifact", "data", "update", "--from", str(site.file), "--key", str(site.key)
    )
    assert f"Installed release data {BUILT_IN + 1}" in output
    latest, *rest = python("-c", PROBE).split()
    built_in = published_checksums("etcd", "3.6.14", "linux-amd64")
    assert built_in is not None
    assert latest.endswith(".99")
    assert rest == ["crashes", checksum, built_in.archive]
