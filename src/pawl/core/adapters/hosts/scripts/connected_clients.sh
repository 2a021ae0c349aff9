# Prints the remote peers of a TCP port, except this host, the SSH client and IGNORED_ADDRESS.
# usage: sh -c SCRIPT sh PORT SAMPLES IGNORED_ADDRESS
command -v ss >/dev/null || { echo "ss is not installed on the host" >&2; exit 78; }
i=0
while [ "$i" -lt "$2" ]; do
	ss -Htn state connected "( sport = :$1 )"
	sleep 0.1
	i=$((i + 1))
done | awk -v ignored="$3" -v ssh_client="${SSH_CONNECTION%% *}" '{
	here = $(NF - 1)
	peer = $NF
	gsub(/[][]|::ffff:/, "", here)
	gsub(/[][]|::ffff:/, "", peer)
	from = peer
	sub(/:[0-9]+$/, "", here)
	sub(/:[0-9]+$/, "", from)
	if (from == here || from == ignored || from == ssh_client || peer in seen) next
	seen[peer] = 1
	print peer
}'
