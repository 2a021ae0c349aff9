#!/bin/sh
# Creates the root disk of a virtual machine. The packages and container images are installed in a
# chroot, which is much faster than an emulated CPU. Runs in its own mount and PID namespaces, so
# that its mounts and processes end with it.
#
# usage: vm_disk.sh ROOT_FILE_SYSTEM MACHINE_DIR DISK 'PACKAGE[=VERSION]...' 'IMAGE...' ARCHIVE
set -eu
base=$1 files=$2/upper root=$2/mount disk=$3 packages=$4 images=$5 archive=$6

inside() {
    env -i PATH=/usr/sbin:/usr/bin DEBIAN_FRONTEND=noninteractive chroot "$root" "$@"
}

rm -f "$disk"
mkfs.ext4 -q -d "$base" "$disk" 16G
mkdir -p "$root"
mount -o loop,nobarrier "$disk" "$root"
mount --bind /dev "$root/dev"
mount -t proc proc "$root/proc"
mount -t tmpfs tmpfs "$root/run"
tar -C "$files" -c . | tar -C "$root" -x --no-overwrite-dir --keep-directory-symlink
inside systemctl enable systemd-networkd
inside systemctl mask timers.target getty.target e2scrub_reap.service ldconfig.service \
    systemd-journal-catalog-update.service

# The mirror boots at the same time.
inside curl -fs --retry 300 --retry-delay 1 --retry-all-errors http://pkgs.k8s.io/Release.key \
    -o /etc/apt/keyrings/kubernetes-apt-keyring.asc
inside apt-get -qq update
# shellcheck disable=SC2086 # each word is a package
inside apt-get -qq install $packages
inside apt-mark hold kubelet kubeadm kubectl
inside apt-get clean

printf 'version = 2\ndisabled_plugins = ["io.containerd.grpc.v1.cri"]\n' >"$root/run/import.toml"
inside containerd --config /run/import.toml --log-level error &
until [ -S "$root/run/containerd/containerd.sock" ]; do kill -0 $!; sleep 0.5; done
inside ctr -n k8s.io images import - <"$archive"
for image in $images; do
    inside ctr -n k8s.io images pull --hosts-dir /etc/containerd/certs.d "registry.k8s.io/$image"
done
sync -f "$root"
