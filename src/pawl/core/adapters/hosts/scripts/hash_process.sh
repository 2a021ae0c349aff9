# hash_process PID PREVIOUS: print the SHA-256 of the binary of a process, and a stamp of both (after digest.sh).
# A running binary cannot be modified, so the PREVIOUS output is repeated if it has the same stamp.
hash_process() {
	stamp=$1.$(stat -L -c %d.%i.%s.%.Z "/proc/$1/exe") || return
	sum=${2%% *}
	[ "${2#* }" = "$stamp" ] || sum=$(digest <"/proc/$1/exe") || return
	printf '%s\n' "${sum:+$sum $stamp}"
}
