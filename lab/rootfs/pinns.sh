#!/bin/sh
# Replaces CRI-O's pinns binary: creates a pod's namespaces and pins each at DIRECTORY/KINDns/NAME.
#
# usage: pinns.sh -d DIRECTORY -f NAME [-s SYSCTL=VALUE]... --ipc|--net|--uts[=host]...
set -eu
directory='' name='' sysctls='' new=''
while [ $# -gt 0 ]; do
    case $1 in
    -d) directory=$2; shift ;;
    -f) name=$2; shift ;;
    -s) sysctls="$sysctls $2"; shift ;;
    --ipc* | --net* | --uts*)
        kind=${1#--}
        file=$directory/${kind%=host}ns/$name
        mkdir -p "${file%/*}"
        : >"$file"
        if [ "$kind" = "${kind%=host}" ]; then new="$new $1=$file"; else mount --bind "/proc/$$/ns/${kind%=host}" "$file"; fi
        ;;
    *) echo "pinns.sh: $1 is not known" >&2; exit 1 ;;
    esac
    shift
done
# shellcheck disable=SC2016,SC2086
if [ -n "$new" ]; then unshare $new sh -c 'for each; do sysctl -qw "$each"; done' sh $sysctls; fi
