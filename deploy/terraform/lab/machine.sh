#!/bin/sh
# Terraform calls `machine.sh be` to create a machine and `machine.sh end` to destroy it, with
# $NAME, $LAB, $ETCD and $EPOCH set. A machine that already runs the version is left unchanged.
# Terraform can therefore adopt an existing lab, and a killed apply does not create a machine twice.
# $LAB_COMMAND, or `pawl-lab` in PATH, must run tools/lab.
set -eu
lab=${LAB_COMMAND:-pawl-lab}

be() {
  $lab status --name "$LAB" -o json | python3 -c '
import json, os, sys
found = [m for m in json.load(sys.stdin) if m["name"] == os.environ["NAME"] and m["running"]]
sys.exit(not any(m["versions"].get("etcd") == os.environ["ETCD"] for m in found))' ||
    $lab machine replace "$NAME" --name "$LAB" --etcd "$ETCD" --epoch "$EPOCH"
}

exec 9>"${TMPDIR:-/tmp}/pawl-lab-$LAB-$NAME.lock"
flock 9
case $1 in
  be) be 9>&- ;;
  end) $lab machine power-off "$NAME" --name "$LAB" 9>&- ;;
esac
