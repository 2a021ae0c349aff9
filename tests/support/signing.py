"""Signs package repositories and RPM packages with gpg."""

import shutil
import subprocess
from pathlib import Path


class Signer:
    """A signing key in its own GnuPG home directory."""

    def __init__(
        self, home: Path, *options: str, expires: str = "never", kind: str = "ed25519"
    ) -> None:
        self._options = options
        home.mkdir(mode=0o700)
        self._home = home
        self._gpg("--quick-gen-key", "a test <test@example.org>", kind, "sign", expires)
        self.binary, self.text = home / "key.gpg", home / "key.asc"
        self._gpg("--output", str(self.binary), "--export")
        self._gpg("--output", str(self.text), "--armor", "--export")

    def _gpg(self, *arguments: str) -> None:
        argv = ["gpg", "--homedir", str(self._home), "--batch", "--yes", "--passphrase", ""]
        argv += ["--pinentry-mode", "loopback", *self._options, *arguments]
        subprocess.run(argv, check=True, capture_output=True, timeout=60)

    def signs(self, place: Path, *, detached: bool = False, text_mode: bool = False) -> None:
        """Write `InRelease`, or the detached signature `Release.gpg`."""
        release = str(place / "Release")
        if detached:
            mode = "--textmode" if text_mode else "--no-textmode"
            self._gpg(mode, "--armor", "--output", f"{release}.gpg", "--detach-sign", release)
        else:
            self._gpg("--output", str(place / "InRelease"), "--clearsign", release)

    def signs_packages(self, *packages: Path) -> None:
        macros = [f"-D_gpg_path {self._home}", "-D_gpg_name test@example.org"]
        macros += [f"-D__gpg {shutil.which('gpg')}"]
        subprocess.run(
            ["rpmsign", *macros, "--addsign", *packages], check=True, capture_output=True
        )

    def leaves(self) -> None:
        argv = ["gpgconf", "--homedir", str(self._home), "--kill", "gpg-agent"]
        subprocess.run(argv, check=False, capture_output=True, timeout=60)
