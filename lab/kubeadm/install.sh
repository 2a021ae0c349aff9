#!/bin/sh
# Installs and holds the packages of one Kubernetes release in a machine image.
# Runs in its own mount namespace, so that its mounts are removed when it exits.
#
# usage: install.sh IMAGE DIRECTORY VERSION
set -eu
image=$1 packages=$2 version=$3
below=$image.mounts
mkdir -p "$below" "$image.work"
mount -t tmpfs tmpfs "$below"
mkdir "$below/empty" "$below/host" "$below/machine"
mount -t overlay -o "lowerdir=$below/empty:/" overlay "$below/host"
mount -t overlay -o "lowerdir=$below/host,upperdir=$image,workdir=$image.work" overlay "$below/machine"
mount --bind /dev "$below/machine/dev"
mount --bind "$packages" "$below/machine/mnt"
# shellcheck disable=SC2016 # the inner shell expands these
chroot "$below/machine" sh -ec '
    export DEBIAN_FRONTEND=noninteractive
    files=$(find /mnt -name "cri-tools_*" -o -name "kube*_$1_*")
    dpkg --force-unsafe-io --install /mnt/kubernetes-cni_* $files
    apt-mark hold $(for package in $files; do dpkg-deb --field "$package" Package; done)' sh "$version"
