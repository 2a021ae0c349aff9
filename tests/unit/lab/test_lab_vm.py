"""The lab uses KVM only on a host with hardware virtualization."""

import pytest

from lab.machines.vm import accelerators


@pytest.mark.parametrize("flag", ["vmx", "svm"])
def test_kvm_is_preferred_with_hardware_virtualization(flag: str) -> None:
    assert accelerators(f"flags\t\t: fpu {flag} sse4_2\n") == [
        "-accel",
        "kvm",
        "-accel",
        "tcg,tb-size=2000",
    ]


def test_cpu_is_emulated_without_hardware_virtualization() -> None:
    assert accelerators("flags\t\t: fpu hypervisor sse4_2\n") == ["-accel", "tcg,tb-size=2000"]
