"""pawl's host scripts do not depend on the host's locale."""

from support.paths import ROOT


def test_shell_scripts_are_ascii() -> None:
    assert [path for path in (ROOT / "src").rglob("*.sh") if not path.read_bytes().isascii()] == []
