#!/bin/sh
# usage: release.sh BUCKET COMPONENT...
# Install and start the release that the instance's tags name (pawl:etcd for etcd, else pawl:kubernetes).
# The bucket holds COMPONENT/VERSION/FILE and is not trusted: the script downloads only files that have a
# checksum in a tag pawl:sha256:VERSION:COMPONENT:FILE, or in $SHA256SUMS (the format of sha256sum).
# The machine image provides the units, the common flags and `aws`, with the policy iam/machine.json.
set -eu
bucket=$1
shift
root=${ROOT:-}
metadata=http://169.254.169.254/latest
token=$(curl -fsS --retry 5 -X PUT -H 'X-aws-ec2-metadata-token-ttl-seconds: 300' "$metadata/api/token")
ask() {
	curl -fsS --retry 5 --retry-connrefused -H "X-aws-ec2-metadata-token: $token" "$metadata/meta-data/$1"
}
id=$(ask instance-id)
AWS_DEFAULT_REGION=$(ask placement/region)
export AWS_DEFAULT_REGION
# Read the tags from the API, because AWS rejects tags such as kubernetes.io/cluster/shop if
# instance metadata tags are enabled. Use a single call, so that a failure stops the boot instead of
# starting a component without its flags.
tags=$(aws ec2 describe-instances --instance-ids "$id" --output text \
	--query "Reservations[].Instances[].Tags[] | [?starts_with(Key, 'pawl:')].[Key,Value]")
value() {
	printf '%s\n' "$tags" | awk -F '\t' -v key="pawl:$1" '$1 == key { print $2; exit }'
}
checksums() {
	if [ -n "${SHA256SUMS:-}" ]; then
		printf '%s\n' "$SHA256SUMS"
	else
		printf '%s\n' "$tags" | awk -F '\t' -v prefix="pawl:sha256:$1:" \
			'index($1, prefix) == 1 { print $2 "  " substr($1, length(prefix) + 1) }'
	fi
}
# usage: require DESCRIPTION VALUE PATTERN. Exits unless every line of the value matches.
require() {
	if printf '%s\n' "$2" | grep -Eqvx -e "$3"; then
		echo "$1 is missing or not allowed: $2" >&2
		exit 1
	fi
}
name=$(value name)
require 'the tag pawl:name' "$name" '([a-z0-9][a-z0-9.-]*)?'

for component in "$@"; do
	case $component in
	etcd) of=etcd file=$root/etc/etcd/etcd.env ;;
	*) of=kubernetes file=$root/etc/kubernetes/$component.env ;;
	esac
	version=$(value "$of")
	require "the tag pawl:$of" "$version" '[0-9]+\.[0-9]+\.[0-9]+'
	flags=$(value "flags:$component")
	require "the tag pawl:flags:$component" "$flags" '(--emulated-version=[0-9]+\.[0-9]+)?'
	sums=$(checksums "$version:$component")
	require "a checksum of $component $version" "$sums" '[0-9a-f]{64}  [a-z0-9][a-z0-9._-]*'

	directory=$root/opt/pawl/$component/$version
	mkdir -p "$directory"
	for binary in $(printf '%s\n' "$sums" | cut -c 67-); do
		aws s3 cp --only-show-errors "s3://$bucket/$component/$version/$binary" "$directory/$binary"
	done
	(cd "$directory" && printf '%s\n' "$sums" | sha256sum -c --strict --quiet)
	chmod 0755 "$directory"/*
	ln -sfn "$version" "$root/opt/pawl/$component/current"

	if [ "$component" = kubelet ]; then # the AWS cloud controller needs the provider ID to find a node with a custom name
		flags="$flags --hostname-override=${name:-$id} --provider-id=aws:///$(ask placement/availability-zone)/$id"
	fi
	# systemd and pawl both use the last assignment. Remove its quotes, because systemd drops the space
	# after a closing quote.
	usual=$(sed -n 's/^FLAGS=//p' "$file" | tail -n 1 | sed "s/^\([\"']\)\(.*\)\1\$/\2/")
	printf 'FLAGS=%s\n' "$usual $flags" >>"$file"
	systemctl enable --now "$component.service"
done
