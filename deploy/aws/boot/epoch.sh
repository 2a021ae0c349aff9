#!/bin/sh
# usage: epoch.sh CLUSTER [EPOCH]
# Records the fencing epoch of the pawl run that created this machine. It runs before sshd starts
# (cloud-init's bootcmd), so the host never accepts commands from a superseded run. EPOCH defaults
# to the instance tag pawl:epoch. Later boots keep the existing file, which may hold a newer epoch.
set -eu
file=${ROOT:-}/var/lib/pawl/$1.epoch
[ ! -e "$file" ] || exit 0
metadata=http://169.254.169.254/latest
if [ $# -gt 1 ]; then
	epoch=$2
else
	token=$(curl -fsS --retry 5 -X PUT -H 'X-aws-ec2-metadata-token-ttl-seconds: 60' "$metadata/api/token")
	ask() {
		curl -fsS --retry 5 --retry-connrefused -H "X-aws-ec2-metadata-token: $token" "$metadata/meta-data/$1"
	}
	id=$(ask instance-id)
	AWS_DEFAULT_REGION=$(ask placement/region)
	export AWS_DEFAULT_REGION
	for wait in 1 2 4 8 0; do # the AWS API may not list a new instance yet
		epoch=$(aws ec2 describe-instances --instance-ids "$id" --output text \
			--query "Reservations[].Instances[].Tags[] | [?Key=='pawl:epoch'].Value") && break
		sleep "$wait"
	done
fi
case $epoch in '' | *[!0-9]*) epoch=0 ;; esac
mkdir -p "$(dirname "$file")"
echo "$epoch" >"$file"
