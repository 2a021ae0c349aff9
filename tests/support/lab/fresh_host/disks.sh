#!/bin/sh
# Creates the disks of a new Debian host with a checkout in /root/pawl. Then runs COMMAND in a
# chroot, which is much faster than an emulated CPU. Needs its own mount and PID namespaces.
#
# usage: disks.sh ROOT_FILE_SYSTEM CHECKOUT PYTHON_PREFIX WORK COMMAND...
set -eu
base=$1 checkout=$2 python=$3 work=$4 root=$4/mount
shift 4

mkfs.ext4 -q -d "$base" "$work/root.img" 40G
mkfs.ext4 -q -d "$base/boot" -L boot "$work/boot.img" 512M
truncate -s 256M "$work/swap.img"
mkswap -q -L swap "$work/swap.img"
mkdir "$root"
mount -o loop,nobarrier "$work/root.img" "$root"
cd "$root"

printf '%s\n' '/dev/nvme0n1 / ext4 defaults 0 0' 'LABEL=boot /boot ext4 defaults 0 2' 'LABEL=swap none swap sw' >etc/fstab
printf '[Match]\nName=eth0\n[Network]\nDHCP=ipv4\n' >etc/systemd/network/eth0.network
echo fresh >etc/hostname
echo '127.0.0.1 localhost fresh' >etc/hosts
install -D -m 600 "$work/key.pub" root/.ssh/authorized_keys
chroot . usermod --lock root # as Debian's installer does if you choose sudo
chroot . systemctl --quiet enable systemd-networkd
chroot . systemctl --quiet mask timers.target
mkdir -p root/pawl root/.cache/pawl
tar -C "$checkout" -c Makefile pyproject.toml requirements.lock lab src tests/support tools | tar -C root/pawl -x
[ ! -d "$work/cache" ] || mv "$work/cache/artifacts" root/.cache/pawl
# Debian has no Python 3.15, which pawl's users bring.
tar -C / -c "${python#/}/bin/python3.15" "${python#/}/lib/python3.15" | tar -x
find "$python/lib" -maxdepth 1 -name 'libpython3.15*' -exec cp -a {} ".$python/lib" ';'
[ -e usr/local/bin/python3.15 ] || ln -s "$python/bin/python3.15" usr/local/bin
# Downloads use the test host's trusted CAs and name servers.
cp /etc/ssl/certs/ca-certificates.crt etc/ssl/certs/
printf '[global]\ncert = /etc/ssl/certs/ca-certificates.crt\n' >etc/pip.conf
mkdir -p etc/uv
echo 'system-certs = true' >etc/uv/uv.toml
cp --remove-destination /etc/resolv.conf etc/
apt-config dump Acquire::Check-Date Acquire::Check-Valid-Until >etc/apt/apt.conf.d/test-host

for directory in /dev /sys "/lib/modules/$(uname -r)"; do
    [ ! -d "$directory" ] || mount --mkdir --rbind "$directory" ".$directory"
done
mount -t proc proc proc
mount -t tmpfs tmpfs run
env -i HOME=/root PATH=/usr/sbin:/usr/bin chroot . env -C /root/pawl "$@"

echo 'nameserver 198.18.255.3' >etc/resolv.conf # QEMU's
rm -r boot/* # the second disk has these files
sync -f .
