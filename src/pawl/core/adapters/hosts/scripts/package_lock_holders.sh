# Prints the names of the processes that hold the dpkg or rpm lock.
# shellcheck disable=SC2010,SC2013,SC2015
me=$(id -u)
for pid in $(sed -n 's/^[0-9]*: POSIX .* WRITE \([0-9]*\) .*/\1/p' /proc/locks); do
	[ "/proc/$pid/root" -ef / ] && grep -q "^Uid:.${me}[^0-9]" "/proc/$pid/status" || continue
	! ls -l "/proc/$pid/fd" | grep -Eq '/(dpkg/lock(-frontend)?|\.rpm\.lock)$' ||
		cat "/proc/$pid/comm" || : # the process has exited
done 2>/dev/null
