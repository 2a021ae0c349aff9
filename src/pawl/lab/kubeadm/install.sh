#!/bin/sh
# Installs and holds all packages of a directory in a machine image, as on a machine that runs it.
# Runs in a mount namespace of its own, so that every mount is gone when it ends.
#
# usage: install.sh IMAGE DIRECTORY
set -eu
image=$1 packages=$2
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
    dpkg --force-unsafe-io --install /mnt/*.deb
    apt-mark hold $(for package in /mnt/*.deb; do dpkg-deb --field "$package" Package; done)'
