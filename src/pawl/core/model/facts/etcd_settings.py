"""The effective settings of one etcd member, and the host paths that they refer to.

etcd's precedence (server/etcdmain/config.go, `parse`; pkg/flags/flag.go, `SetFlagsFromEnv`):

- With `--config-file` or `ETCD_CONFIG_FILE`, only the configuration file applies.
- Otherwise flags apply, and `ETCD_*` variables supply the settings that have no flag.
  A setting that is given both ways is a fatal error.
"""

from typing import Literal

import msgspec

OF_REMOVED_MEMBER = " (of a removed member)"
"""The suffix of an etcd alarm whose member is gone. Every remaining member reports that alarm."""

Source = Literal["flag", "environment", "config-file"]
CONFIG_FILE = "--config-file"


class Setting(msgspec.Struct, frozen=True, kw_only=True):
    """One etcd setting, named like its flag ("--data-dir"). `where` is the file or systemd unit
    that defines it."""

    name: str
    value: str
    source: Source = "flag"
    where: str = ""

    @property
    def flag(self) -> str:
        """Return the setting in the form `--name=value`."""
        return f"{self.name}={self.value}" if self.value else self.name


class EtcdSettings(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The settings that an etcd member will use at its next start.

    All paths are host paths: for a static pod they are translated through its volume mounts. A
    path is empty if it is unknown, or if it is in the image or in a volume other than a hostPath.

    Attributes:
        given: Every setting from every source, including the ones that etcd ignores.
        data_dir: The data directory.
        member_dir: The `member` directory in it, which may be a separate mount.
        snap_dir: The directory of the database file.
        wal_dir: The directory of the write-ahead log.
        files: The files that etcd reads at startup, by flag name.
        error: Why the configuration file could not be read, if so.
    """

    given: tuple[Setting, ...] = ()
    data_dir: str = ""
    member_dir: str = ""
    snap_dir: str = ""
    wal_dir: str = ""
    files: dict[str, str] = {}
    error: str | None = None

    @property
    def effective(self) -> dict[str, Setting]:
        """Return the etcd settings that take effect, by name, after applying the precedence of the
        configuration file, flags and environment variables."""
        direct = {
            s.name: s
            for source in ("environment", "flag")
            for s in self.given
            if s.source == source and (s.value or source == "flag")
        }
        config_file = direct.get(CONFIG_FILE)
        if config_file is None or not config_file.value:
            return direct
        from_file = {s.name: s for s in self.given if s.source == "config-file"}
        return {**from_file, CONFIG_FILE: config_file}

    @property
    def flags(self) -> tuple[str, ...]:
        """Return the etcd settings that take effect, each formatted as `--name=value`."""
        return tuple(s.flag for s in self.effective.values())

    @property
    def conflicts(self) -> tuple[Setting, ...]:
        """Return the environment variables that prevent etcd from starting because the same setting
        is also passed as a flag."""
        if self.value(CONFIG_FILE):
            return ()
        names = {s.name for s in self.given if s.source == "flag"}
        return tuple(s for s in self.given if s.source == "environment" and s.name in names)

    @property
    def skips_v2_check(self) -> bool:
        """Return whether etcd is configured to ignore user data in the v2 store's snapshot."""
        return self.value("--v2-deprecation") == "write-only-skip-check"

    def directories(self, default: str) -> tuple[str, ...]:
        """Return the paths where etcd stores data: its data directory (`default` if that is
        unknown) and any storage that is mounted elsewhere."""
        found = [self.data_dir or default]
        for path in (self.member_dir, self.snap_dir, self.wal_dir):
            if path and not any(f"{path}/".startswith(f"{parent}/") for parent in found):
                found.append(path)
        return tuple(found)

    def value(self, name: str) -> str:
        """Return the effective value of a setting such as "--name", or "" if it is not set."""
        setting = self.effective.get(name)
        return setting.value if setting else ""
