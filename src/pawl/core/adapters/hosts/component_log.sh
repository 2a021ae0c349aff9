#!/bin/sh
# Print the end of a component's log, or nothing if there is none. Changes nothing on the host.
#
# usage: component_log.sh unit UNIT
#        component_log.sh pod PREFIX CONTAINER
#
# The kubelet stores container logs as /var/log/pods/NAMESPACE_POD_UID/CONTAINER/RESTART.log
# (https://kubernetes.io/docs/concepts/cluster-administration/logging/#log-location-node).
# PREFIX is that path up to the UID.
lines=500

# shellcheck disable=SC2012 # the kubelet chooses these file names, and only ls sorts by time
case $1 in
unit)
	journalctl --no-pager --quiet --output=cat --lines="$lines" --unit="$2"
	;;
pod)
	newest=$(ls -tL -- "$2"*/"$3"/*.log | head -n 1)
	[ -n "$newest" ] || exit 0
	# In a crash loop the newest container may not have failed yet, so include the previous one.
	ls -trL -- "${newest%/*}"/*.log | tail -n 2 | while read -r file; do
		tail -n "$lines" -- "$file"
	done | sed 's/^[^ ]* std[a-z]* [FP] //'
	;;
esac | cut -c 1-4000
