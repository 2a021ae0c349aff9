"""pawl reads and edits a variables file as Terraform reads it."""

import json
import subprocess
from pathlib import Path

import pytest

from pawl.app.gitops import versions_file
from pawl.app.gitops.proposing import read_versions_text
from pawl.core.model.errors import ConfigError
from support.terraform_module import CORE

VERSION = b'kubernetes_version = "1.37.3"'
OTHER = b'kubernetes_version = "1.20.0"'
FILES = {
    "byte order mark": b"\xef\xbb\xbf" + VERSION + b'\r\nother = "a"\r\n',
    "map": VERSION + b'\nother = {\n  etcd = "m5.large"\n  ' + OTHER + b"\n}\n",
    "list of maps": b"other = [{ " + OTHER + b' }, { "a" : 1.5 },]\n' + VERSION,
    "comments": b"/* a\n" + OTHER + b" */\n// " + OTHER + b"\n" + VERSION + b" # \xc3\xa9",
    "inline comments": b'/* a */ kubernetes_version /* b */ = /* c */ "1.37.3" // d\n',
    "heredoc": b'other = <<-EOT\r\n  "$${a} /*\r\n  ' + OTHER + b"\r\n  EOT\r\n" + VERSION,
    "syntax in a string": b'other = "\\" /* { <<E # \xc3\xa9"\n' + VERSION,
    "escape": b'kubernetes_version = "1\\u002e37.3"\n',
    "JSON": b'{\r\n\t"other": {"etcd": "m5.large"},\r\n\t"kubernetes_version": "1.37.3"\r\n}',
}
INVALID = {
    "single quotes": b"other = 1\nkubernetes_version = '1.37.3'\n",
    "open map": b"other = 1\nmap = {\n" + VERSION,
    "merge conflict": VERSION + b"\n=======\n" + OTHER,
    "two values": VERSION + b"\n" + OTHER,
}


def write(directory: Path, content: bytes) -> Path:
    (directory / "main.tf").write_text(
        'variable "kubernetes_version" {}\nvariable "other" { default = null }\n'
    )
    file = directory / ("terraform.tfvars.json" if content[:1] == b"{" else "terraform.tfvars")
    file.write_bytes(content)
    return file


def terraform_values(directory: Path) -> dict[str, object] | None:
    """Return the variables that Terraform reads, or None if it rejects the file."""
    command = [*CORE, f"-chdir={directory}"]
    planned = subprocess.run([*command, "plan", "-input=false", "-out=plan"], capture_output=True)
    if planned.returncode:
        assert b"tfvars" in planned.stderr
        return None
    shown = subprocess.run([*command, "show", "-json", "plan"], capture_output=True, check=True)
    return {name: each["value"] for name, each in json.loads(shown.stdout)["variables"].items()}


@pytest.mark.parametrize("case", FILES)
def test_version_is_read_and_changed_as_terraform_reads_it(tmp_path, case):
    file = write(tmp_path, FILES[case])
    before, text = terraform_values(tmp_path), read_versions_text(file)
    assert versions_file.parse(text, file.name) == {"kubernetes": before["kubernetes_version"]}
    file.write_bytes(
        versions_file.with_versions(text, {"kubernetes": "1.38.0"}, file.name).encode()
    )
    assert terraform_values(tmp_path) == before | {"kubernetes_version": "1.38.0"}


@pytest.mark.parametrize("case", INVALID)
def test_file_that_terraform_rejects_is_refused(tmp_path, case):
    file = write(tmp_path, INVALID[case])
    assert terraform_values(tmp_path) is None
    with pytest.raises(ConfigError, match=r"line \d|different versions"):
        versions_file.parse(read_versions_text(file), file.name)
