# List the binaries that pods run on this host, as "pid<TAB>pod-uid<TAB>executable" lines.
# Read-only. The cgroup path contains the pod UID, separated by - (cgroupfs) or _ (systemd).
# usage: sh -s -- PROC MAX_PROCESSES UID [UID]...
proc=$1 most=$2
shift 2
# A process belongs to the outermost pod in its cgroup path. A container may be able to name the cgroups below its own.
for directory in "$proc"/[0-9]*; do
	group=$(cat "$directory/cgroup" 2>/dev/null) || continue
	case $group in
	*pod*) ;;
	*) continue ;;
	esac
	uid=$(printf '%s\n' "$group" | grep -o 'pod[0-9a-f][0-9a-f_-]\{31,35\}' | sed 's/^pod//; s/_/-/g; q')
	case " $* " in *" ${uid:-none} "*) ;; *) continue ;; esac
	executable=$(readlink "$directory/exe" 2>/dev/null) || continue
	# A pod chooses the paths of its binaries, which may contain tabs and line feeds.
	case $executable in *[[:cntrl:]]*) executable=$(printf %s "$executable" | tr -d '[:cntrl:]') ;; esac
	printf '%s\t%s\t%s\n' "${directory##*/}" "$uid" "$executable"
done | awk -v most="$most" 'count[$2]++ < 40 && total++ < most' # one pod must not use up the host's limit
exit 0
