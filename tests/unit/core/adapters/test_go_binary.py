"""Reading Go build information from files and image archives."""

import io
import json
import tarfile
from pathlib import Path

import pytest

from pawl.cli.check.inventory import print_build_info
from pawl.core.adapters import go_binary
from pawl.core.model.errors import ConfigError
from support.go_binaries import MODULES, elf, inline


def test_binaries_are_found_in_an_image_archive(tmp_path: Path) -> None:
    """They are found no matter how many files precede them."""
    layer = io.BytesIO()
    before = ((f"usr/share/{i}", b"x" * 64) for i in range(2500))
    with tarfile.open(fileobj=layer, mode="w:gz") as inner:
        for name, data in (*before, ("app/controller", elf(inline("go1.25.1", MODULES))),
                           ("bin/other", elf(b"no build information"))):  # fmt: skip
            info = tarfile.TarInfo(name)
            info.size = len(data)
            inner.addfile(info, io.BytesIO(data))
    image = tmp_path / "image.tar"
    with tarfile.open(image, "w") as outer:
        info = tarfile.TarInfo("blobs/sha256/ab")
        info.size = len(layer.getvalue())
        outer.addfile(info, io.BytesIO(layer.getvalue()))
    (found,) = go_binary.binaries(image)
    assert found.path == f"{image}:blobs/sha256/ab:app/controller"
    assert (found.client_go, found.main_version) == ("v0.34.1", "v1.2.3")
    script = tmp_path / "script"
    script.write_text("#!/bin/sh\n" * 20)
    with pytest.raises(ConfigError, match="not an ELF"):
        go_binary.binaries(script)


def test_non_go_binary_does_not_hide_other_results(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    good, bad = tmp_path / "good", tmp_path / "bad"
    good.write_bytes(elf(inline("go1.25.1", MODULES)))
    bad.write_bytes(elf(b"no build information"))
    assert print_build_info((good,), "json") == 0
    capsys.readouterr()
    assert print_build_info((bad, good), "json") == 3
    captured = capsys.readouterr()
    assert [b["path"] for b in json.loads(captured.out)] == [str(good)]
    assert str(bad) in captured.err
    with pytest.raises(ConfigError):
        print_build_info((bad,), "json")
