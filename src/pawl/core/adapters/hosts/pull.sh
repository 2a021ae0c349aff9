# Pulls an image unless the host already has it, so that preloaded images work without a registry.
# usage: sh -c SCRIPT sh IMAGE (after `identity`)
identity "$1" >/dev/null || crictl pull "$1" >/dev/null
