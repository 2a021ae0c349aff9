#!/bin/sh
# usage: disk.sh DIRECTORY
# Waits until the data disk is mounted at DIRECTORY. AWS attaches it only after the instance starts.
# An etcd member that starts without its disk has lost its log and its vote, which can lose
# acknowledged writes.
unit=$(systemd-escape --path --suffix=mount "$1")
until systemctl start "$unit"; do sleep 2; done
