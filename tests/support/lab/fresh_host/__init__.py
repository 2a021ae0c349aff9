"""A new Debian installation in QEMU, as the host of a lab."""
