"""The real apt verifies a repository index with each kind of key configuration."""

import base64
import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.kubeadm import packages
from pawl.core.adapters.hosts import scripts
from support.signing import Signer

pytestmark = pytest.mark.skipif(
    not (shutil.which("apt-get") and shutil.which("gpg")), reason="needs apt and gpg"
)

LIST, DEB822 = "sources.list.d/k.list", "sources.list.d/k.sources"
STANZA = "Types: deb\nURIs: file:/none\nSuites: /\n"


@pytest.fixture(scope="module")
def signed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Return a directory that apt's user can read, with a signed index and three keys."""
    with tempfile.TemporaryDirectory() as name:
        root = Path(name)
        root.chmod(0o755)
        for owner in ("other", "expired", "owner"):
            is_old = owner == "expired"
            options = ("--faked-system-time", "20200101T000000!") if is_old else ()
            home = tmp_path_factory.mktemp("gpg") / "home"
            signer = Signer(home, *options, expires="1d" if is_old else "never")
            (root / owner).mkdir()
            (root / owner / "Release").write_text(f"Origin: a\nSHA256:\n {'0' * 64} 1 Packages\n")
            signer.signs(root / owner)
            signer.signs(root / owner, detached=True)
            signer.leaves()
            shutil.copyfile(signer.binary, root / f"{owner}.gpg")
            shutil.copyfile(signer.text, root / f"{owner}.asc")
        yield root


def verify(files: dict[str, str], index: bytes, signature: bytes = b"") -> str:
    """Return the script's output on a host whose /etc/apt has these files."""
    with tempfile.TemporaryDirectory() as name:
        etc = Path(name)
        etc.chmod(0o755)
        for path, text in ({"root.conf": f'Dir::Etc "{etc}";'} | files).items():
            (etc / path).parent.mkdir(exist_ok=True)
            (etc / path).write_text(text)
        argv = ["sh", "-c", scripts.load("verify_apt_index"), "sh", base64.b64encode(signature)]
        environment = os.environ | {"APT_CONFIG": str(etc / "root.conf")}
        done = subprocess.run(argv, input=index, env=environment, capture_output=True, check=True)
        return done.stdout.decode().strip()


@pytest.mark.parametrize(
    ("files", "is_trusted"),
    [
        ({"sources.list": "deb [signed-by={root}/owner.gpg] file:/none /"}, True),
        ({LIST: "deb [ arch=amd64 signed-by={root}/other.gpg,{root}/owner.asc ] file:/n /"}, True),
        (
            {LIST: "deb [signed-by=/none] file:/a /\ndeb [signed-by={root}/owner.asc] file:/b /"},
            True,
        ),
        ({DEB822: STANZA + "signed-by:\n# comment\n {root}/owner.gpg\r\n"}, True),
        ({DEB822: f"{STANZA}Enabled: no\n\n{STANZA}Signed-By:\n{{inline}}Enabled: yes\n"}, True),
        ({"trusted.gpg.d/k.asc": "{key}"}, True),
        ({}, False),
        ({LIST: "deb [signed-by={root}/other.gpg] file:/none /"}, False),
        ({LIST: "deb [trusted=yes] file:/none /"}, False),
        ({LIST: "# deb [signed-by={root}/owner.gpg] file:/none /"}, False),
        ({f"{LIST}.save": "deb [signed-by={root}/owner.gpg] file:/none /"}, False),
        ({DEB822: STANZA + "Signed-By: {root}/owner.gpg\nEnabled: no\n"}, False),
        ({"apt.conf": 'Acquire::AllowInsecureRepositories "true";'}, False),
        ({"keyrings/unused.asc": "{key}"}, False),
    ],
)
def test_index_is_trusted_only_with_a_key_that_apt_uses(
    signed: Path, files: dict[str, str], is_trusted: bool
) -> None:
    key = (signed / "owner.asc").read_text()
    inline = "".join(f" {line or '.'}\n" for line in key.splitlines())
    files = {path: text.format(root=signed, key=key, inline=inline) for path, text in files.items()}
    output = verify(files, (signed / "owner/InRelease").read_bytes())
    assert (output == "trusted") is is_trusted, output


@pytest.mark.parametrize("detached", [False, True])
def test_modified_index_is_not_trusted(signed: Path, detached: bool) -> None:
    files = {"trusted.gpg.d/k.asc": (signed / "owner.asc").read_text()}
    index = (signed / "owner" / ("Release" if detached else "InRelease")).read_bytes()
    signature = (signed / "owner/Release.gpg").read_bytes() if detached else b""
    assert verify(files, index, signature) == "trusted"
    assert verify(files, index.replace(b"Origin: a", b"Origin: b"), signature) != "trusted"


def test_expired_key_is_named_as_the_cause(signed: Path) -> None:
    lines = (f"deb [signed-by={signed}/{key}.gpg] file:/{key} /\n" for key in ("other", "expired"))
    output = verify({LIST: "".join(lines)}, (signed / "expired/InRelease").read_bytes())
    assert "EXPKEYSIG" in output or "xpired" in output


def test_hooks_of_the_host_do_not_run(signed: Path, tmp_path: Path) -> None:
    hooks = ("Pre-Invoke", "Post-Invoke", "Post-Invoke-Success")
    files = {
        "apt.conf": "".join(f'APT::Update::{hook} {{"touch {tmp_path}/ran";}};' for hook in hooks),
        LIST: f"deb [signed-by={signed}/owner.gpg] file:/none /",
    }
    assert verify(files, (signed / "owner/InRelease").read_bytes()) == "trusted"
    assert not (tmp_path / "ran").exists()


def test_repositories_of_the_lab_are_trusted_with_its_key(tmp_path: Path) -> None:
    packages.publish(tmp_path, "1.37", [])
    packages.publish_containerd(tmp_path, {"2.2.0": {}})
    packages.sign(tmp_path)
    files = {"trusted.gpg.d/lab.asc": (tmp_path / packages.KEY).read_text()}
    for repository in (packages.repository("1.37"), packages.CONTAINERD):
        assert verify(files, (tmp_path / repository / "InRelease").read_bytes()) == "trusted"
