#!/bin/sh
# Wraps runc for CRI-O and removes settings that some hosts deny to lab machines: negative OOM score
# adjustments, huge page limits and unavailable capabilities. containerd does not need this.
may=$(setpriv --dump | sed -n 's/^Capability bounding set: //p')
edits='s/"oomScoreAdj": *-[0-9]*/"oomScoreAdj":0/; s/"hugepageLimits": *\[[^]]*]/"hugepageLimits":[]/'
previous=''
for word; do
    if [ "$previous" = --bundle ]; then
        # shellcheck disable=SC2013 # each line is one word
        for capability in $(grep -o 'CAP_[A-Z_]*' "$word/config.json" | sort -u); do
            case ,$may, in
            *,"$(echo "${capability#CAP_}" | tr '[:upper:]' '[:lower:]')",*) ;;
            *) edits="$edits; s/\"$capability\"/\"CAP_CHOWN\"/g" ;; # which it has
            esac
        done
        sed -zi "$edits" "$word/config.json"
    fi
    previous=$word
done
exec /usr/sbin/runc "$@"
