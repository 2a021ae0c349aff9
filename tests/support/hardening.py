"""The settings of the CIS benchmarks and the STIGs for Linux that restrict pawl's commands."""

UMASK = "Defaults umask=0077\n"
"""A line for /etc/sudoers."""
MOUNTS = """\
for path in /tmp /var/tmp /dev/shm /home /var/log "$@"; do
    mountpoint -q "$path" || mount --bind "$path" "$path"
    mount -o remount,bind,noexec,nosuid,nodev "$path"
done
"""
"""A script that forbids execution in the usual directories, and in those of its arguments."""
LAB_MACHINE = f"""\
set -e
printf '{UMASK}' >>/etc/sudoers
mkdir -p /var/lib/pawl
set -- /var/lib/pawl
{MOUNTS}"""
"""A script that hardens a running lab machine. pawl's own directory replaces /var, because a bind
mount of all of /var would hide the volumes of the running pods."""
